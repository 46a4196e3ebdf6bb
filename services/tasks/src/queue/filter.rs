//! Translates filters into SQL.

use chassis::status::field_error;
use sqlx::any::{AnyArguments, AnyRow};
use sqlx::query::Query;
use sqlx::{Any, AnyConnection, Arguments as _, AssertSqlSafe, Encode, Row as _, Type};
use tokio_stream::StreamExt as _;

use super::{BULK_LIMIT, Result, Transaction};
use crate::database::state::IS_QUEUED;
use crate::task::{Filter, State};

/// The maximum number of ids in a filter.
pub(crate) const IDS_LIMIT: usize = 1_000;
/// The maximum size of the tasks in one page, in MiB.
const PAGE_MIB_LIMIT: usize = 16;

/// Conditions on tasks, with their values.
#[derive(Default)]
pub(super) struct Selection {
    conditions: Vec<String>,
    values: AnyArguments,
    /// Few tasks are selected, so that sorting them is faster than a table scan.
    is_selective: bool,
    /// The tasks are read in the order of one label's index, so that each page costs the same,
    /// however many tasks have that label.
    is_by_label: bool,
}

impl Selection {
    /// The conditions of a filter.
    pub(super) fn of(filter: &Filter) -> Result<Self> {
        let mut selection = Self::default();
        if filter.ids.len() > IDS_LIMIT {
            let reason = format!("the limit is {IDS_LIMIT} ids, but got {}", filter.ids.len());
            return Err(field_error("ids", reason).into());
        }
        let texts = [&filter.worker, &filter.schedule, &filter.command].into_iter();
        let labels = filter.labels.iter().flat_map(|(name, value)| [name, value]);
        if texts.chain(labels).any(|text| text.contains('\0')) {
            // No task has a zero byte there, and PostgreSQL rejects it.
            return Ok(selection.with("1 = 0"));
        }
        if !filter.ids.is_empty() {
            let ids = filter.ids.iter().map(|id| selection.bind(*id));
            let ids = ids.collect::<Vec<_>>().join(", ");
            selection.conditions.push(format!("id IN ({ids})"));
        }
        selection.is_selective =
            !filter.schedule.is_empty() || filter.state == Some(State::Running);
        if let Some(state) = filter.state {
            let is_queued = state == State::Queued;
            let comparison =
                if is_queued { IS_QUEUED.into() } else { format!("= {}", state as i64) };
            selection.conditions.push(format!("state {comparison}"));
        }
        for (name, value) in &filter.labels {
            let label = selection.bind(format!("{name}={value}"));
            if selection.is_by_label || selection.is_selective || !filter.ids.is_empty() {
                let labeled = "SELECT 1 FROM labels AS other WHERE other.task = id AND other.label";
                selection.conditions.push(format!("EXISTS ({labeled} = {label})"));
            } else {
                selection.is_by_label = true;
                selection.conditions.push(format!("label = {label} AND id = task"));
            }
        }
        for (column, value) in [("worker", &filter.worker), ("schedule", &filter.schedule)] {
            if !value.is_empty() {
                let value = selection.bind(value.clone());
                selection.conditions.push(format!("{column} = {value} AND {column} <> ''"));
            }
        }
        if !filter.command.is_empty() {
            // A task has `cmd` or `argv`. `replace` respects case in both databases, unlike `LIKE`.
            let command = r#"coalesce(value ->> 'cmd', replace(value ->> 'argv', '","', ' '))"#;
            let text = selection.bind(filter.command.clone());
            // PostgreSQL rejects JSON with a zero byte, which `input` may contain.
            let spec = r"replace(spec, '\u0000', '\u0001')";
            selection.conditions.push(format!(
                "EXISTS (SELECT 1 FROM json_each('[' || {spec} || ']')
                         WHERE replace({command}, {text}, '') <> {command})"
            ));
        }
        Ok(selection)
    }

    /// Adds a condition without values.
    pub(super) fn with(mut self, condition: &str) -> Self {
        self.conditions.push(condition.into());
        self
    }

    /// Only tasks with a smaller id.
    pub(super) fn before(mut self, id: i64) -> Self {
        if id > 0 {
            let id = self.bind(id);
            self.conditions
                .push(format!("{} < {id}", if self.is_by_label { "task" } else { "id" }));
        }
        self
    }

    /// What to sort by. An expression instead of the column prevents a table scan.
    fn key(&self) -> &'static str {
        match (self.is_by_label, self.is_selective) {
            (true, _) => "task",
            (false, true) => "+id",
            (false, false) => "id",
        }
    }

    fn bind<'v>(&mut self, value: impl Encode<'v, Any> + Type<Any>) -> String {
        self.values.add(value).expect("numbers and texts can be sent");
        format!("${}", self.values.len())
    }

    fn query(self, columns: &str, order: &str, limit: usize) -> Query<'static, Any, AnyArguments> {
        let conditions = if self.conditions.is_empty() {
            String::new()
        } else {
            format!("WHERE {}", self.conditions.join(" AND "))
        };
        // SQLite never reorders the tables of a cross join.
        let tables = if self.is_by_label { "labels CROSS JOIN tasks" } else { "tasks" };
        let text = format!("SELECT {columns} FROM {tables} {conditions} {order} LIMIT {limit}");
        sqlx::query_with(AssertSqlSafe(text), self.values)
    }

    /// The newest selected tasks. `columns` must include `spec`.
    pub(super) async fn newest(
        self,
        connection: &mut AnyConnection,
        columns: &str,
        limit: usize,
    ) -> Result<Vec<AnyRow>> {
        let order = format!("ORDER BY {} DESC", self.key());
        let mut rows = self.query(columns, &order, limit).fetch(connection);
        let mut page = Vec::new();
        let mut bytes = 0;
        while let Some(row) = rows.try_next().await? {
            bytes += row.get::<&str, _>("spec").len();
            if PAGE_MIB_LIMIT << 20 < bytes {
                let count = page.len();
                let reason =
                    format!("these tasks exceed {PAGE_MIB_LIMIT} MiB; ask for at most {count}");
                return Err(field_error("limit", reason).into());
            }
            page.push(row);
        }
        Ok(page)
    }

    /// The first ids of selected tasks above `after`.
    pub(super) async fn ids(mut self, txn: &mut Transaction<'_>, after: i64) -> Result<Vec<i64>> {
        let id = self.key();
        let after = self.bind(after);
        self.conditions.push(format!("{id} > {after}"));
        let query = self.query("id", &format!("ORDER BY {id}"), BULK_LIMIT);
        Ok(query.fetch_all(&mut *txn.connection).await?.iter().map(|row| row.get("id")).collect())
    }
}
