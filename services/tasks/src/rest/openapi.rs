//! Generates `openapi.json`. The handlers describe their own responses, and this module adds the
//! errors that every request can have.
//!
//! The document is the same for every master, so a test generates it and the master serves the
//! file. That keeps utoipa out of `cargo run` and the images, and shows API changes in the diff.

use serde_json::{Value, json};
use utoipa::OpenApi;

use super::problem::{self, Problem};
use super::{OPENAPI, constraints, handlers, schedules};

const COMMON_ERRORS: [(&str, &str); 5] = [
    ("400", "The request is invalid."),
    ("401", "The token is missing or wrong."),
    ("403", "The token lacks permission, or the request comes from another site."),
    ("429", "The master is busy with other requests. Retry later."),
    ("503", "The database is unavailable. A change may have taken effect."),
];

const BODY_ERRORS: [(&str, &str); 2] =
    [("413", "The body is too large."), ("415", "The content type is not `application/json`.")];

#[derive(OpenApi)]
#[openapi(
    info(title = "Ensemble tasks", description = "Runs commands on workers and never loses one."),
    components(schemas(Problem)),
    paths(
        handlers::submit,
        handlers::submit_batch,
        handlers::list,
        handlers::show,
        handlers::output,
        handlers::cancel_one,
        handlers::retry_one,
        handlers::cancel,
        handlers::retry,
        handlers::workers,
        handlers::drain,
        handlers::resume,
        schedules::list,
        schedules::show,
        schedules::put,
        schedules::remove,
        schedules::pause,
        schedules::resume,
        schedules::run,
        schedules::runs,
    )
)]
struct Description;

#[test]
fn served_document_matches_the_handlers() {
    let generated = format!("{:#}\n", document());
    #[expect(clippy::disallowed_methods, reason = "a switch for this test, not a role's setting")]
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), generated).unwrap();
        return;
    }
    let update = "UPDATE_GOLDENFILES=1 cargo test --workspace --lib openapi";
    assert!(generated == OPENAPI, "openapi.json is out of date; run `{update}`");
}

fn document() -> Value {
    let mut document = json!(Description::openapi());
    let bearer = json!({ "type": "http", "scheme": "bearer" });
    document["components"]["securitySchemes"]["token"] = bearer;
    // A master on loopback may have no token.
    document["security"] = json!([{ "token": [] }, {}]);
    members(&mut document["paths"]).flat_map(members).for_each(add_errors);
    constraints::add(&mut document["components"]["schemas"]);
    document
}

/// The values of a JSON object.
fn members(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(|object| object.values_mut())
}

/// Adds the common errors to an operation, and gives every error the body of a [`Problem`].
fn add_errors(operation: &mut Value) {
    let body_errors = if operation.get("requestBody").is_some() { &BODY_ERRORS[..] } else { &[] };
    let responses = operation["responses"].as_object_mut().expect("operations have responses");
    for (status, description) in COMMON_ERRORS.iter().chain(body_errors) {
        responses.insert((*status).to_owned(), json!({ "description": description }));
    }
    let schema = json!({ "$ref": "#/components/schemas/Problem" });
    for (_, error) in responses.iter_mut().filter(|(status, _)| !status.starts_with('2')) {
        error["content"][problem::CONTENT_TYPE]["schema"] = schema.clone();
    }
}
