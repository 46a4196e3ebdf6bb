//! Formats keys and their changes as text and as JSON.

use command::bytes::{self, escape, put, shortened};
use command::{Color, Session, Table, paint};
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use serde::ser::{Serialize, SerializeMap as _, Serializer};
use serde_json::{Map, Value, json};

pub(super) fn table(items: &[KeyValue]) -> Table {
    let mut table = Table::new(["KEY", "MODIFIED", "CREATED", "VERSION", "LEASE", "VALUE"]);
    for KeyValue { key, create_revision, mod_revision, version, value, lease } in items {
        let lease = if *lease == 0 { "-".to_owned() } else { lease.to_string() };
        table.row([
            escape(key).into(),
            mod_revision.into(),
            create_revision.into(),
            version.into(),
            lease.into(),
            shortened(value).into(),
        ]);
    }
    table
}

/// A key as JSON.
pub(super) struct Json(pub(super) KeyValue);

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(item) = self;
        let mut object = serializer.serialize_map(None)?;
        for (name, value) in [bytes::field("key", &item.key), bytes::field("value", &item.value)] {
            object.serialize_entry(&name, &value)?;
        }
        object.serialize_entry("create_revision", &item.create_revision)?;
        object.serialize_entry("mod_revision", &item.mod_revision)?;
        object.serialize_entry("version", &item.version)?;
        object.serialize_entry("lease", &Some(item.lease).filter(|lease| *lease != 0))?;
        object.end()
    }
}

pub(super) fn to_json(item: &KeyValue) -> Value {
    json!(Json(item.clone()))
}

pub(super) async fn print_event(session: &Session, event: Event) {
    let kind = event.r#type();
    let item = event.kv.unwrap_or_default();
    let (name, color, value, mut json) = match kind {
        EventType::Put => {
            ("set", Color::Green, format!(" {}", shortened(&item.value)), to_json(&item))
        }
        EventType::Delete => {
            let mut object = Map::new();
            put(&mut object, "key", &item.key);
            ("deleted", Color::Red, String::new(), object.into())
        }
    };
    json["revision"] = item.mod_revision.into();
    json["event"] = name.into();
    let text = format!("{} {} {}{value}", item.mod_revision, paint(color, name), escape(&item.key));
    session.respond(text, json).await;
}
