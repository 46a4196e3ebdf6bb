//! A system's page in the web console.

use crate::checks::Checks;

/// A system's page in the web console. Without a drawing of its own it consists of what the console
/// draws for every system: nodes, their state, events, commands and guarantees.
#[derive(Debug)]
pub struct Panel {
    /// The name of the system, which is the prefix of its role names.
    pub system: &'static str,
    /// The title of the page.
    pub title: &'static str,
    /// What the system does, in one or two sentences.
    pub about: &'static str,
    /// JavaScript modules and style sheets by file name. The first exports the drawing and the
    /// main actions, as `services/console/page/system.js` describes.
    pub scripts: &'static [(&'static str, &'static str)],
    /// Creates the checks of its guarantees.
    pub checks: fn() -> Box<dyn Checks>,
}
