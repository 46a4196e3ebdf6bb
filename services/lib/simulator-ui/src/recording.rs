//! Writes the simulator's page as a single file that shows a recorded run of real processes.

use page::{bundle, shared_file};
use serde_json::Value;

use crate::web::FILES;

const PAGE: &str = include_str!("../page/index.html");

/// The HTML of a page that needs no server. `page/recording.js` describes `about` and the
/// `entries`, which are lines of JSON.
pub fn recording_page(about: &Value, entries: &str) -> String {
    let (head, _) = PAGE.split_once("<link").expect("the page links to its files");
    let (_, body) = PAGE.split_once("</head>").expect("the page has a head");
    let shared = ["palette.css", "style.css", "space-time.css"].map(shared_file).concat();
    let own = concat!(include_str!("../page/style.css"), include_str!("../page/recording.css"));
    let script = bundle(FILES, "recording-page.js");
    // A browser parses a comment almost twice as fast as an element's text. The data must not end
    // the comment, and a carriage return would become a new line.
    let data = format!("{about}\n{entries}").replace('>', "\\u003e").replace('\r', " ");
    format!(
        "{head}<style>{shared}{own}</style>\n\
         <template id=\"recording\"><!--{data}--></template>\n\
         <script type=\"module\">{script}</script>\n\
         </head>{body}"
    )
}
