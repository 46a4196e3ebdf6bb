//! Shows a topic's chapter as a web page, for a reader who has only the binary. The static site
//! has its own pages for the chapters, with their diagrams and the code that they link to.

use pulldown_cmark::{Alignment, CodeBlockKind, Event, Options, Parser, Tag, TagEnd, html};

use crate::entry::Entry;

const TEMPLATE: &str = include_str!("../page/chapter.html");

/// A chapter of the course.
#[derive(Clone, Copy, Debug)]
pub struct Chapter {
    /// Its title.
    pub title: &'static str,
    /// The concepts that it teaches, as a phrase.
    pub teaches: &'static str,
    /// Its Markdown. Any HTML in it is trusted.
    pub text: &'static str,
}

/// The page of an entry's chapter, which may link to those of the other `entries`.
pub(crate) fn page(entry: Entry, entries: &[Entry]) -> Option<String> {
    let Chapter { title, text, .. } = entry.chapter?;
    let mut parser = Parser::new_ext(text, Options::ENABLE_TABLES);
    let mut events = Vec::new();
    while let Some(mut event) = parser.next() {
        #[expect(clippy::wildcard_enum_match_arm, reason = "all other Markdown stays as it is")]
        match &mut event {
            Event::Start(Tag::Link { dest_url, .. }) => match resolve(dest_url, entry, entries) {
                Some(url) => *dest_url = url.into(),
                None => event = Event::InlineHtml("<a>".into()),
            },
            // Drawing a diagram takes Mermaid, which is too large for the binary.
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(kind))) if &**kind == "mermaid" => {
                parser.find(|event| *event == Event::End(TagEnd::CodeBlock));
                continue;
            }
            // An alignment would become an inline style, which the security policy forbids.
            Event::Start(Tag::Table(alignments)) => alignments.fill(Alignment::None),
            _ => (),
        }
        events.push(event);
    }
    let mut content = String::new();
    html::push_html(&mut content, events.into_iter());
    let page = TEMPLATE.replace("{title}", title);
    Some(page.replace("{directory}", entry.simulation.directory).replace("{content}", &content))
}

/// Where a link in a chapter leads, or `None` if the server doesn't have its target.
fn resolve(target: &str, Entry { simulation, .. }: Entry, entries: &[Entry]) -> Option<String> {
    if target.contains("://") {
        return Some(target.to_owned());
    }
    let (directory, name) = target.rsplit_once('/')?;
    if name.starts_with("README.md") {
        let topic = directory.rsplit('/').next();
        let is_target = |other: &&Entry| other.simulation.directory.rsplit('/').next() == topic;
        return entries.iter().find(is_target).map(|other| other.simulation.system.to_owned());
    }
    let mut lessons = simulation.lessons.iter().chain(simulation.exercises);
    let is_lesson = !directory.starts_with("..") && lessons.any(|(known, _)| *known == name);
    is_lesson.then(|| format!("../simulate/{}#lesson={name}", simulation.system))
}
