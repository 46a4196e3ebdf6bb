//! The scripts, styles and server-side protections that all web pages share.
//!
//! A page is plain JavaScript embedded in the binary, so the build needs only Rust. Pages import
//! the shared modules in `../files` as `/page/NAME`, and each module starts with a description. The
//! two main visualizations are `stage.js`, which shows nodes and messages, and `space-time.js`.
//!
//! A proxy may serve a page under a path, so links and redirects are relative. An import map in
//! the page keeps the imports under that path, and `http.js` does the same for requests.
//!
//! | module | content |
//! |---|---|
//! | `files` | the shared files, and how to serve those of one page |
//! | `bundle` | joins modules into one script, for a page that is a single file |
//! | `json` | requests and responses in JSON |
//! | `protection` | rejects requests from other sites, and adds the security headers |
//! | `server` | serves one page on loopback, without a login |

mod bundle;
mod files;
mod json;
mod protection;
mod server;

pub use self::bundle::{bundle, shared_file};
pub use self::files::{FILES, Files, assert_all_listed, directory, file, shared_files};
pub use self::json::{Json, json_response, reject};
pub use self::protection::{Hosts, protect};
pub use self::server::{DEFAULT_PORT, listen, serve};
