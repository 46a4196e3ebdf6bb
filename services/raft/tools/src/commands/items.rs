//! Formats keys and their changes as text and as JSON.

use command::bytes::{escape, put, shortened};
use command::{Color, Session, Table, paint};
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use serde_json::{Map, Value};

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

pub(super) fn to_json(item: &KeyValue) -> Value {
    let mut object = Map::new();
    put(&mut object, "key", &item.key);
    put(&mut object, "value", &item.value);
    object.insert("create_revision".into(), item.create_revision.into());
    object.insert("mod_revision".into(), item.mod_revision.into());
    object.insert("version".into(), item.version.into());
    object.insert("lease".into(), Some(item.lease).filter(|lease| *lease != 0).into());
    object.into()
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
