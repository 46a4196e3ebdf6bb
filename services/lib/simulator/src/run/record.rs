//! Executes a whole script, and returns its events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;

use super::{Run, Stop};
use crate::Model;
use crate::event::{Event, Recording, ViolationReport};
use crate::invariant::Violation;
use crate::recorder::Recorder;
use crate::rule::Excerpt;
use crate::script::{Action, Command, Script};

/// Which events of a run are wanted.
pub(crate) enum Extent {
    /// All events of the script, and none after it.
    Script,
    /// These events, for which the nodes may run on after the script. The function tells whether
    /// the caller has run out of time.
    Events(Range<usize>, Box<dyn Fn() -> bool>),
}

pub(crate) fn record<M: Model>(script: &str, extent: Extent) -> Result<Recording> {
    let script = Script::parse(script, M::ACTIONS)?;
    let runs_on = matches!(extent, Extent::Events(..));
    let recorder = match extent {
        Extent::Script => Recorder::of_all_events(),
        Extent::Events(wanted, is_late) => Recorder::new(wanted, is_late),
    };
    let mut run = Run::<M>::new(&script.setup, Some(recorder))?;
    // Labeling every message takes time, so only a script that asks for the counts pays for them.
    if script.commands.iter().any(|(_, command)| *command == Command::Act(Action::CountMessages)) {
        run.cluster.count_traffic(|message| M::label(message).kind);
    }
    let Err(stop) = run.execute_script(&script, runs_on);
    let has_spare_nodes = !run.model().spare_nodes().is_empty();
    let assumption = run.broken_assumption(&stop);
    let recorder = run.recorder.expect("the run was given one");
    let is_invalid = matches!(stop, Stop::Invalid(_));
    let (end, violation) = match stop {
        Stop::Enough => (None, None),
        Stop::Limit(limit) => (Some(limit), None),
        Stop::Violated(Violation { invariant, reason, related }) => {
            let events = related.iter().filter_map(|step| recorder.step_events.get(*step));
            let mut related: Vec<_> = events.copied().collect();
            if related.is_empty() {
                // The check of `recover` belongs to no step.
                related.push(recorder.len().saturating_sub(1));
            }
            let marked = recorder.marked_for(&related);
            let causes = recorder.causes_of(&marked);
            let invariant = invariant.name;
            let report = ViolationReport { invariant, reason, assumption, marked, causes };
            (Some("An invariant is violated".to_owned()), Some(report))
        }
        Stop::Invalid(error) => (Some(format!("{error:#}")), None),
    };
    Ok(Recording {
        code: code_of(&recorder.events),
        events: recorder.events,
        end,
        is_invalid,
        violation,
        has_spare_nodes,
    })
}

fn code_of(events: &[Event]) -> BTreeMap<String, Option<Excerpt>> {
    let rules = events.iter().map(|event| event.rule).filter(|rule| !rule.is_none());
    let sources: BTreeMap<_, _> =
        rules.map(|rule| ((rule.file, rule.function), rule.source)).collect();
    let excerpt = |((file, function), source)| {
        (format!("{file}::{function}"), Excerpt::find(source, function))
    };
    sources.into_iter().map(excerpt).collect()
}

impl<M: Model> Run<M> {
    fn execute_script(&mut self, script: &Script, runs_on: bool) -> Result<Infallible, Stop> {
        self.start_nodes()?;
        for (index, (line, command)) in (1..).zip(&script.commands) {
            self.begin_command(index);
            self.execute_command(line, command)?;
        }
        self.begin_command(script.commands.len() + 1);
        if !runs_on {
            return Err(Stop::Enough);
        }
        loop {
            self.step(Duration::MAX)?;
        }
    }

    fn begin_command(&mut self, index: usize) {
        self.recorder.iter_mut().for_each(|recorder| recorder.begin_command(index));
    }
}
