//! How steps are described and messages are drawn.

use std::fmt::{Debug, Display};
use std::time::Duration;

use protocol::{Effect, NodeId, Protocol};
use serde::Serialize;

use crate::rule::Rule;
use crate::words::{list, list_all};
use crate::{Message, Model, Notification};

/// The input of a step, before an injected bug changes it.
#[derive(Debug)]
pub enum Trigger<P: Protocol> {
    /// The node starts for the first time.
    Start,
    /// The node starts again after a crash.
    Restart,
    /// A message from a peer.
    Message(NodeId, P::Message),
    /// The link to a peer broke.
    Unreachable(NodeId),
    /// The disk has finished writes that ran in the background.
    Synced,
    /// A timer has fired.
    Timeout(P::Timer),
    /// A client's request, as [`Model::describe_request`] words it. The text is empty in a random
    /// test.
    Request(String),
}

/// One step of one node, with everything that a sentence may mention.
pub struct NarratedStep<'a, M: Model> {
    /// The time since the start of the run.
    pub now: Duration,
    /// The node.
    pub node: NodeId,
    /// Its input.
    pub trigger: &'a Trigger<M::Protocol>,
    /// Its state before the step. For a start it is the same as `after`.
    pub before: &'a M::State,
    /// Its state after the step.
    pub after: &'a M::State,
    /// The node after the step.
    pub protocol: &'a M::Protocol,
    /// The effects of the step.
    pub effects: &'a [Effect<M::Protocol>],
}

impl<'a, M: Model> NarratedStep<'a, M> {
    /// The messages of the step, with their receivers.
    pub fn sent(&self) -> impl Iterator<Item = (NodeId, &'a Message<M>)> + use<'a, M> {
        self.effects.iter().filter_map(|effect| {
            let Effect::Send(to, message) = effect else { return None };
            Some((*to, message))
        })
    }

    /// The notifications of the step.
    pub fn notifications(&self) -> impl Iterator<Item = &'a Notification<M>> + use<'a, M> {
        self.effects.iter().filter_map(|effect| {
            let Effect::Notify(notification) = effect else { return None };
            Some(notification)
        })
    }

    /// The names of the nodes that the step sends a message to, such as `n2 and n3`.
    pub fn receivers(&self) -> String {
        list_all(self.sent().map(|(to, _)| M::name(to)))
    }

    /// A sentence that consists of the node's name and these words, such as `votes for n2`.
    pub fn sentence(&self, words: impl Display, rule: Rule) -> Sentence {
        Sentence::new(format!("{} {words}", M::name(self.node)), rule)
    }

    /// Like [`Self::sentence`], for a routine step that follows no rule worth naming.
    pub fn routine(&self, words: impl Display) -> Sentence {
        Sentence { is_routine: true, ..self.sentence(words, Rule::NONE) }
    }

    /// Names the input, the messages and the notifications. A step that changes nothing and sends
    /// nothing is routine. Use this for the triggers that an algorithm ignores.
    pub fn default_sentence(&self) -> Sentence {
        let mut clauses = vec![match self.trigger {
            Trigger::Start => "starts".to_owned(),
            Trigger::Restart => "restarts".to_owned(),
            Trigger::Message(from, message) => {
                format!("receives {message:?} from {}", M::name(*from))
            }
            Trigger::Synced => "has synced its disk".to_owned(),
            Trigger::Unreachable(peer) => format!("cannot reach {}", M::name(*peer)),
            Trigger::Timeout(timer) => format!("handles its {timer:?} timer"),
            Trigger::Request(request) => format!("receives the request {request}"),
        }];
        let sent: Vec<_> =
            self.sent().map(|(to, message)| (format!("{message:?}"), M::name(to))).collect();
        for group in sent.chunk_by(|(one, _), (other, _)| one == other) {
            let receivers = list(group.iter().map(|(_, to)| to));
            clauses.push(format!("sends {} to {receivers}", group[0].0));
        }
        clauses
            .extend(self.notifications().map(|notification| format!("reports {notification:?}")));
        let text = format!("{} {}", M::name(self.node), clauses.join(", and "));
        let is_start = matches!(self.trigger, Trigger::Start | Trigger::Restart);
        let is_silent = self.notifications().next().is_none() && sent.is_empty();
        if !is_start && self.before == self.after && is_silent {
            return Sentence::routine(text, Rule::NONE);
        }
        Sentence::new(text, Rule::NONE)
    }
}

/// What has happened in a step.
#[derive(Clone, Debug, Default)]
pub struct Sentence {
    /// One sentence without a final period.
    pub text: String,
    /// The rule that the node has followed.
    pub rule: Rule,
    /// A few characters that the space-time diagram shows at the step, such as a clock.
    pub tag: String,
    /// Whether the step lies on a cut, such as a snapshot. The space-time diagram draws a line
    /// through each node's latest such step.
    pub is_on_cut: bool,
    /// Whether the step is routine, such as a heartbeat. The page can skip such steps.
    pub is_routine: bool,
}

impl Sentence {
    /// A step that matters.
    pub fn new(text: impl Into<String>, rule: Rule) -> Self {
        Self { text: text.into(), rule, ..Self::default() }
    }

    /// A routine step.
    pub fn routine(text: impl Into<String>, rule: Rule) -> Self {
        Self { is_routine: true, ..Self::new(text, rule) }
    }

    /// Adds a tag for the space-time diagram.
    #[must_use]
    pub fn with_tag(self, tag: impl Display) -> Self {
        Self { tag: tag.to_string(), ..self }
    }

    /// Puts the step on the cut in the space-time diagram.
    #[must_use]
    pub fn on_cut(self) -> Self {
        Self { is_on_cut: true, ..self }
    }
}

/// How a message is drawn.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Label {
    /// The name of the message in the paper. The legend lists these.
    pub kind: String,
    /// A few characters that are drawn beside the message.
    pub text: String,
    /// The color, 0 to 7. It is the same for all messages of a kind.
    pub color: u8,
    /// Whether the message is drawn as a ring instead of a dot.
    pub is_response: bool,
    /// Whether the message is routine, such as a heartbeat. It is drawn smaller.
    pub is_routine: bool,
    /// The names and values of its fields.
    pub fields: Vec<(&'static str, String)>,
}

impl Label {
    /// The number of colors that the page has.
    const COLORS: usize = 8;

    /// A label that draws `text` beside the message, and has no fields yet.
    pub fn new(kind: impl Into<String>, text: impl Display, color: u8) -> Self {
        Self { kind: kind.into(), text: text.to_string(), color, ..Self::default() }
    }

    /// Adds a field, which the page shows when the message is selected.
    #[must_use]
    pub fn with_field(mut self, name: &'static str, value: impl Display) -> Self {
        self.fields.push((name, value.to_string()));
        self
    }

    /// The label of a message whose `Debug` text begins with its kind, such as `Vote(true)`.
    pub(crate) fn from_debug(message: &impl Debug) -> Self {
        let content = format!("{message:?}");
        let kind: String = content.chars().take_while(|c| c.is_alphanumeric()).collect();
        let color = kind.bytes().map(usize::from).sum::<usize>() % Self::COLORS;
        Self::new(&kind, &kind, color as u8).with_field("content", content)
    }
}
