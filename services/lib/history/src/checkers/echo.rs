//! Checks that each `echo` returns the text of its request.

use super::operations::{node, quote, seconds};
use crate::check_result::{CheckResult, Violation};
use crate::operations::History;

/// Compares each response with its request.
pub fn check(history: &History) -> CheckResult {
    let wrong = history.succeeded("echo").find(|(_, echo, text)| echo.input["echo"] != **text);
    let violation = wrong.map(|(index, echo, text)| Violation {
        reason: format!(
            "{} received {} at {} and returned {}",
            node(echo),
            echo.input["echo"],
            seconds(echo.began_us),
            quote(text)
        ),
        operations: vec![index],
    });
    let title = "A node returns exactly the value that it receives";
    let checked = history.succeeded("echo").count();
    CheckResult::new("echo/same-value", title, checked, violation)
}
