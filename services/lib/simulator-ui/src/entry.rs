//! An entry in the list of simulations that the command and the page offer.

use page::Files;
use simulator::Simulation;

use crate::chapter::Chapter;

/// A simulation with its drawing and its chapter.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The algorithm, with its parameters, bugs and lessons.
    pub simulation: &'static Simulation,
    /// The module `stage.js`, the modules that it imports, and the style sheet `stage.css`. All are
    /// optional: by default, the page draws the nodes on a circle with some fields of their states.
    pub drawing: Files,
    /// Its chapter, if it is a topic of the course.
    pub chapter: Option<Chapter>,
}

impl Entry {
    /// Finds a system's entry.
    pub fn find(entries: &[Self], system: &str) -> Option<Self> {
        entries.iter().copied().find(|entry| entry.simulation.system == system)
    }
}
