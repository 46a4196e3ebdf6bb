//! Explains protocol violations to a beginner. Each explanation says what the node did, shows the
//! offending line, and suggests a fix.

use crate::services;

/// How many characters of a line are shown.
const EXCERPT_LIMIT: usize = 300;

/// A violation of the protocol, which ends a test.
#[derive(Clone, Debug, PartialEq)]
pub enum Mistake {
    DebugPrint { line: String },
    InvalidJson { line: String },
    Incomplete { line: String },
    SeveralInALine { line: String },
    LineTooLong { line: String, mebibytes: usize },
    MissingField { what: String, field: &'static str, expected: &'static str, line: String },
    UnknownSource { name: String, line: String },
    UnknownDestination { name: String, line: String },
    MisdirectedInit { line: String },
    WrongType { request: &'static str, line: String },
    WrongInReplyTo { request: &'static str, msg_id: u64, line: String },
    Rejected { request: &'static str, line: String },
    NoResponse { request: &'static str, seconds: u64, line: String },
    NotFlushed { request: &'static str, line: String },
    NoLineFeed { line: String },
    Exited { status: String, log: Vec<String> },
    NotReading { mebibytes: usize },
}

impl Mistake {
    /// Whether a correct node could make this mistake just by being slow.
    pub(crate) fn is_lateness(&self) -> bool {
        matches!(self, Self::NoResponse { .. } | Self::NotFlushed { .. } | Self::NotReading { .. })
    }

    /// Explains the mistake of the node with this name.
    pub(crate) fn explain(&self, node: &str, nodes: &[String]) -> String {
        let lines = self.evidence().iter().map(|line| format!("\n    {}", excerpt(line)));
        let lines: String = lines.collect();
        let end = if lines.is_empty() { "." } else { ":" };
        format!("{node} {}{end}{lines}\n{}.", self.what(), self.remedy(nodes))
    }

    fn what(&self) -> String {
        match self {
            Self::DebugPrint { .. } => {
                "printed text other than a message to standard output".into()
            }
            Self::InvalidJson { .. } => "printed a line that is not valid JSON".into(),
            Self::Incomplete { .. } => "printed a line that ends in the middle of a message".into(),
            Self::SeveralInALine { .. } => "printed a line that continues after a message".into(),
            Self::LineTooLong { mebibytes, .. } => {
                format!("printed a line of more than {mebibytes} MiB")
            }
            Self::MissingField { what, field, .. } => {
                format!("sent {what} without a valid \"{field}\" field")
            }
            Self::UnknownSource { name, .. } => {
                format!("sent a message from \"{}\", which does not exist", excerpt(name))
            }
            Self::UnknownDestination { name, .. } => {
                format!("sent a message to \"{}\", which does not exist", excerpt(name))
            }
            Self::MisdirectedInit { .. } => "did not send init_ok to the client".into(),
            Self::WrongType { request, .. } => {
                format!("responded to {request} with the wrong \"type\"")
            }
            Self::WrongInReplyTo { request, .. } => {
                format!("responded to {request} with a wrong or missing \"in_reply_to\"")
            }
            Self::Rejected { request, .. } => format!("responded to {request} with an error"),
            Self::NoResponse { request, seconds, .. } => {
                format!("did not respond to {request} within {seconds} s")
            }
            Self::NotFlushed { request, .. } => {
                format!("responded to {request} only when its standard input was closed")
            }
            Self::NoLineFeed { .. } => "did not end its message with a newline".into(),
            Self::Exited { status, log } if log.is_empty() => {
                format!("exited during the test ({status}) without writing to standard error")
            }
            Self::Exited { status, .. } => {
                format!("exited during the test ({status}); its standard error ends with")
            }
            Self::NotReading { mebibytes } => {
                format!("is not keeping up with its standard input: {mebibytes} MiB are unread")
            }
        }
    }

    fn evidence(&self) -> &[String] {
        match self {
            Self::DebugPrint { line }
            | Self::InvalidJson { line }
            | Self::Incomplete { line }
            | Self::SeveralInALine { line }
            | Self::LineTooLong { line, .. }
            | Self::MissingField { line, .. }
            | Self::UnknownSource { line, .. }
            | Self::UnknownDestination { line, .. }
            | Self::MisdirectedInit { line }
            | Self::WrongType { line, .. }
            | Self::WrongInReplyTo { line, .. }
            | Self::Rejected { line, .. }
            | Self::NoResponse { line, .. }
            | Self::NotFlushed { line, .. }
            | Self::NoLineFeed { line } => std::slice::from_ref(line),
            Self::Exited { log, .. } => log,
            Self::NotReading { .. } => &[],
        }
    }

    fn remedy(&self, nodes: &[String]) -> String {
        match self {
            Self::DebugPrint { line } if line.starts_with('\u{feff}') => {
                "Write UTF-8 without a byte order mark".into()
            }
            Self::DebugPrint { .. } => {
                "Standard output is only for messages: print to standard error instead".into()
            }
            Self::InvalidJson { .. } => {
                "Encode each message with a JSON library, and let one thread write at a time".into()
            }
            Self::Incomplete { .. } => {
                "Write each message as one line, without pretty-printing".into()
            }
            Self::SeveralInALine { .. } | Self::NoLineFeed { .. } => {
                "Write a newline after each message, and let one thread write at a time".into()
            }
            Self::LineTooLong { .. } => {
                "Write a newline after each message, and split large messages".into()
            }
            Self::MissingField { field, expected, .. } => format!("Set \"{field}\" to {expected}"),
            Self::UnknownSource { .. } => {
                "Set \"src\" to the \"node_id\" from the init message".into()
            }
            Self::UnknownDestination { .. } => format!(
                "Set \"dest\" to the \"src\" of a request, to a node ({}), or to a service ({})",
                excerpt(&nodes.join(", ")),
                services::NAMES.join(", ")
            ),
            Self::MisdirectedInit { .. } => "Set \"dest\" to the \"src\" of the request".into(),
            Self::WrongType { request, .. } => {
                format!("Set \"type\" in the body to \"{request}_ok\", or to \"error\"")
            }
            Self::WrongInReplyTo { msg_id, .. } => format!(
                "Set \"in_reply_to\" in the body to the request's \"msg_id\", the integer {msg_id}"
            ),
            Self::Rejected { request, .. } => format!("Handle it and respond with {request}_ok"),
            Self::NoResponse { request, .. } => format!(
                "Read this line from standard input, write {request}_ok to its \"src\" as one line \
                 on standard output, and flush"
            ),
            Self::NotFlushed { .. } => "Flush standard output after each message, and handle each \
                 line of input when it arrives"
                .into(),
            Self::Exited { .. } => {
                "Fix any error, and keep reading standard input until it is closed".into()
            }
            Self::NotReading { .. } => {
                "Keep reading input while waiting for a response, or send fewer messages".into()
            }
        }
    }
}

/// The beginning of a node's text, without characters that would control a terminal.
pub(crate) fn excerpt(text: &str) -> String {
    let text = text.trim_end();
    let is_invisible = |c: char| (c.is_control() && c != '\t') || c == '\u{feff}';
    let printable = |c| if is_invisible(c) { '\u{fffd}' } else { c };
    let mut characters = text.chars().map(printable);
    let excerpt: String = characters.by_ref().take(EXCERPT_LIMIT).collect();
    if characters.next().is_some() { excerpt + "…" } else { excerpt }
}
