//! Executes operations in three passes. The store chooses the branches, checks everything that can
//! fail, and only then writes. A failed transaction therefore changes nothing on any member.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::{
    Batch, Comparison, Delete, Event, Item, Key, Operand, Operation, Output, Put, Range, Relation,
    Revision, Store, StoreError, item_bytes,
};

/// An operation whose branches are chosen.
enum Plan<'a> {
    Range(&'a Range),
    Put(&'a Put),
    Delete(&'a Delete),
    /// Whether the comparisons hold, and the branch for that.
    Transaction(bool, Vec<Self>),
}

impl Plan<'_> {
    /// Visits the reads and writes in order, until one fails.
    fn try_each(
        &self,
        visit: &mut impl FnMut(&Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        match self {
            Self::Transaction(_, plans) => plans.iter().try_for_each(|plan| plan.try_each(visit)),
            Self::Range(_) | Self::Put(_) | Self::Delete(_) => visit(self),
        }
    }
}

impl Store {
    pub(crate) fn execute(
        &mut self,
        operation: &Operation,
        quota: u64,
        batch: &mut Batch,
    ) -> Result<Output, StoreError> {
        let plan = self.plan(operation);
        if let Plan::Put(put) = plan {
            // Outside a transaction, etcd reports a missing lease before a missing key.
            self.check_lease(put)?;
        }
        let mut added = None;
        plan.try_each(&mut |step| {
            let Plan::Put(put) = step else { return Ok(()) };
            *added.get_or_insert(0) += (put.key.len() + put.value.len()) as u64;
            let is_missing = (put.keeps_value || put.keeps_lease) && self.get(&put.key).is_none();
            if is_missing { Err(StoreError::NoKey) } else { self.check_lease(put) }
        })?;
        plan.try_each(&mut |step| {
            if let Plan::Range(range) = step { self.check_revision(range.revision) } else { Ok(()) }
        })?;
        if let Some(bytes) = added {
            self.reserve(bytes, quota, batch)?;
        }
        Ok(self.run(&plan, self.next_revision(), batch))
    }

    fn plan<'a>(&self, operation: &'a Operation) -> Plan<'a> {
        match operation {
            Operation::Range(range) => Plan::Range(range),
            Operation::Put(put) => Plan::Put(put),
            Operation::Delete(delete) => Plan::Delete(delete),
            Operation::Transaction(transaction) => {
                let holds = transaction.comparisons.iter().all(|comparison| self.holds(comparison));
                let branch = if holds { &transaction.success } else { &transaction.failure };
                Plan::Transaction(holds, branch.iter().map(|op| self.plan(op)).collect())
            }
        }
    }

    fn holds(&self, comparison: &Comparison) -> bool {
        let mut items = self.current(&comparison.keys).peekable();
        match items.peek() {
            Some(_) => items.all(|(_, item)| comparison.holds_for(item)),
            None if matches!(comparison.operand, Operand::Value(_)) => false,
            None => comparison.holds_for(&Item::default()),
        }
    }

    fn check_lease(&self, put: &Put) -> Result<(), StoreError> {
        let missing = put.lease.filter(|id| self.leases.by_id.get(id).is_none());
        missing.map_or(Ok(()), |id| Err(StoreError::NoLease(id)))
    }

    fn run(&mut self, plan: &Plan<'_>, revision: Revision, batch: &mut Batch) -> Output {
        match plan {
            Plan::Range(range) => Output::Range(self.range(range)),
            Plan::Put(put) => {
                let previous = self.put(put, revision, batch).filter(|_| put.with_previous);
                Output::Put(previous.map(|item| (put.key.clone(), item)))
            }
            Plan::Delete(Delete { keys, with_previous }) => {
                let keys = self.current(keys).map(|(key, _)| key.clone()).collect::<Vec<_>>();
                let count = keys.len() as u64;
                let deleted = keys.into_iter().filter_map(|key| {
                    let item = self.delete_key(&key, revision, batch);
                    with_previous.then_some((key, item))
                });
                Output::Deleted(count, deleted.collect())
            }
            Plan::Transaction(holds, plans) => {
                let outputs = plans.iter().map(|plan| self.run(plan, revision, batch));
                Output::Transaction(*holds, outputs.collect())
            }
        }
    }

    /// Sets a key, and returns its previous item.
    fn put(&mut self, put: &Put, revision: Revision, batch: &mut Batch) -> Option<Item> {
        let mut item = Item {
            value: put.value.clone(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            lease: put.lease,
        };
        let previous = self.get(&put.key).cloned();
        if let Some(previous) = &previous {
            item.create_revision = previous.create_revision;
            item.version = previous.version + 1;
            if put.keeps_value {
                item.value = previous.value.clone();
            }
            if put.keeps_lease {
                item.lease = previous.lease;
            }
        }
        self.insert_item(put.key.clone(), item.clone());
        let key = put.key.clone();
        self.record(Event { revision, key, item: Some(item), previous: previous.clone() }, batch);
        previous
    }

    /// Inserts or replaces an item, without an event.
    pub(crate) fn insert_item(&mut self, key: Key, item: Item) {
        let lease = item.lease;
        self.item_bytes += item_bytes(&key, &item);
        if let Some(previous) = self.items.insert(key.clone(), item) {
            self.item_bytes -= item_bytes(&key, &previous);
            self.leases.detach(previous.lease, &key);
        }
        self.leases.attach(lease, &key);
    }

    /// Deletes a key that exists, and returns its item.
    pub(crate) fn delete_key(&mut self, key: &Key, revision: Revision, batch: &mut Batch) -> Item {
        let item = self.items.remove(key).expect("the key was just listed");
        self.item_bytes -= item_bytes(key, &item);
        self.leases.detach(item.lease, key);
        let key = key.clone();
        let previous = Some(item.clone());
        self.record(Event { revision, key, item: None, previous }, batch);
        item
    }

    fn record(&mut self, event: Event, batch: &mut Batch) {
        self.head.revision = event.revision;
        let event = Arc::new(event);
        self.history.push(event.clone());
        batch.events.push(event);
    }
}

impl Comparison {
    fn holds_for(&self, item: &Item) -> bool {
        let order = match &self.operand {
            Operand::Version(version) => item.version.cmp(version),
            Operand::CreateRevision(revision) => item.create_revision.cmp(revision),
            Operand::ModRevision(revision) => item.mod_revision.cmp(revision),
            Operand::Value(value) => item.value.cmp(value),
            Operand::Lease(id) => item.lease.map_or(0, |lease| lease.0).cmp(id),
        };
        match self.relation {
            Relation::Equal => order == Ordering::Equal,
            Relation::Greater => order == Ordering::Greater,
            Relation::Less => order == Ordering::Less,
            Relation::NotEqual => order != Ordering::Equal,
        }
    }
}
