//! Parses request bodies, following JSON Schema's rules where they differ from serde's.

use axum::http::{HeaderMap, StatusCode, header};
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Value};

use super::problem::Problem;

/// What a body's outermost value must be.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Object,
    List,
}

/// Parses a body that is a JSON object.
pub(super) fn parse<T: DeserializeOwned>(headers: &HeaderMap, body: &[u8]) -> Result<T, Problem> {
    parse_as(Shape::Object, headers, body)
}

/// Parses a JSON body. We require the content type because HTML forms can't send it.
pub(super) fn parse_as<T: DeserializeOwned>(
    shape: Shape,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<T, Problem> {
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes());
    if !content_type.is_some_and(|value| value.starts_with(b"application/json")) {
        let reason = "the body must be JSON: send the header `Content-Type: application/json`";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
    }
    from_json(shape, body).map_err(|error| {
        Problem::new(StatusCode::BAD_REQUEST, format!("the body is invalid: {error}"))
    })
}

fn from_json<T: DeserializeOwned>(shape: Shape, body: &[u8]) -> Result<T, Error> {
    let mut value: Value =
        serde_json::from_str(&input::read(body, u64::MAX).map_err(Error::custom)?)?;
    // serde would take the items of an array as the fields of a struct.
    let (list, object) = match shape {
        Shape::Object => (&value["steps"], Some(&value)),
        Shape::List => (&value, None),
    };
    let items = list.as_array().into_iter().flatten();
    if items.chain(object).any(|item| item.is_array() || item["spec"].is_array()) {
        return Err(Error::custom("invalid type: array, expected an object"));
    }
    convert_whole_numbers(&mut value);
    // The error begins with the path of the field.
    serde_path_to_error::deserialize(value).map_err(Error::custom)
}

/// Turns `5.0` into `5`, because both are integers in JSON Schema.
fn convert_whole_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(convert_whole_numbers),
        Value::Object(members) => members.values_mut().for_each(convert_whole_numbers),
        Value::Number(number) if number.is_f64() => {
            let whole = number
                .as_f64()
                .filter(|float| float.fract() == 0.0 && float.abs() < 2_f64.powi(63));
            if let Some(whole) = whole {
                *number = (whole as i64).into();
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => (),
    }
}
