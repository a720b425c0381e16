//! Access control: each client has a role, for all tables or for some, and every request needs a certain role.
//!
//! A node's driver authenticates the client of a connection, and passes its [`Rights`] with each request. The core calls
//! [`Rights::forbid`] once, before it starts the request. Requests of peers are not checked: a peer's certificate
//! proves that it is a node, and the node that the client is connected to has checked the client's rights.
//!
//! Invariant: a request that no role allows is refused. If this node does not know the table of a request, any role is
//! enough here, and the request fails later, when the table is looked up.
//!
//! Invariant: a client learns nothing about a table in which it has no role. Its record [lacks the table](Rights::limit), no refusal
//! names the table unless the request did, and all that tells about nodes needs a role for the whole cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

pub use quoit_ring::access::{Grant, ParseRoleError, Role};
use quoit_ring::{ClusterRecord, Table, TableId, TableSchema};
use serde::{Deserialize, Serialize};

use crate::facts::{Describe, Facts, Label, Needs, Part};
use crate::share::{Tenant, leaves_room};
use crate::transaction::Step;
use crate::{AskRecord, ChangeTables, ClientRequest, KnownTables, RecordAnswer, TableChange};

/// Like [`AskRecord`], but refused if the client has no role for this name, whether or not a table has it. So a client whose record
/// lacks a table learns that it needs a role, and the attempt is in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskTable {
    /// The name of the table.
    pub name: String,
    /// The tables that the answer may leave out. The client's session fills them in.
    #[serde(default, skip_serializing_if = "KnownTables::is_empty")]
    pub known: KnownTables,
}

impl AskTable {
    /// A request for a client's session.
    pub fn new(name: String) -> Self {
        Self { name, known: KnownTables::default() }
    }
}

impl Describe for AskTable {
    type Answer = Box<RecordAnswer>;

    fn facts(&self) -> Facts<'_> {
        Facts { label: Some(Label::Status), ..AskRecord::FACTS }
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        report(Part::TableName, self.name.len());
    }
}

/// The name and the permissions of a client.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rights {
    name: String,
    /// Whether the client has the certificate of a node.
    is_of_node: bool,
    /// The role in all tables.
    everywhere: Role,
    tables: BTreeMap<String, Role>,
    /// The roles in all tables whose names have a certain beginning.
    prefixes: Vec<(String, Role)>,
    tenant: Tenant,
}

/// The permission that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// See the members, and the tables in which the client has a role. Any role in any table is enough.
    Connect,
    /// Read this table.
    Read(&'a str),
    /// Write to this table.
    Write(&'a str),
    /// Create, alter or drop this table.
    Change(&'a str),
    /// See the state of nodes.
    Observe,
    /// Give orders to nodes: start repairs, accept losses, make snapshots, see and change the access rules.
    Operate,
}

impl Rights {
    /// The permissions of several grants together.
    pub fn new(name: impl Into<String>, grants: &[Grant]) -> Self {
        let name = name.into();
        let mut rights = Self {
            tenant: Tenant::of(&name),
            name,
            prefixes: Vec::new(),
            is_of_node: false,
            everywhere: Role::None,
            tables: BTreeMap::new(),
        };
        for Grant { role, tables } in grants {
            if tables.is_empty() {
                rights.everywhere = rights.everywhere.max(*role);
            }
            for table in tables {
                if let Some(prefix) = Grant::prefix_of(table) {
                    // Earlier releases took a star alone for a name, so it must give no rights.
                    rights
                        .prefixes
                        .extend((!prefix.is_empty()).then(|| (prefix.to_owned(), *role)));
                    continue;
                }
                let there = rights.tables.entry(table.clone()).or_default();
                *there = (*there).max(*role);
            }
        }
        rights
    }

    /// The rights of an administrator of the whole cluster.
    pub fn all(name: impl Into<String>) -> Self {
        Self::new(name, &[Grant { role: Role::Admin, tables: Vec::new() }])
    }

    /// The rights of a client with the certificate of a node, such as the node's gateway.
    pub fn of_node(name: impl Into<String>) -> Self {
        Self { is_of_node: true, ..Self::all(name) }
    }

    /// Clients share idempotency ids if this text is equal. It is the client's name, but all nodes have the same one: the caller of a
    /// gateway may repeat its transaction at any other gateway.
    pub fn idempotency_scope(&self) -> &str {
        if self.is_of_node { "\0nodes" } else { &self.name }
    }

    /// The client's name, as errors and the audit log show it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The client's role in a table.
    pub fn role_in(&self, table: &str) -> Role {
        let by_prefix = self.prefixes.iter().filter(|(prefix, _)| table.starts_with(prefix));
        by_prefix
            .map(|(_, role)| *role)
            .chain(self.tables.get(table).copied())
            .fold(self.everywhere, Role::max)
    }

    /// Whether the client may know the name and the definition of a table.
    pub fn sees(&self, table: &str) -> bool {
        self.role_in(table) > Role::None
    }

    /// Whether the client [sees](Self::sees) all tables that there can be.
    pub fn sees_all_tables(&self) -> bool {
        self.everywhere > Role::None
    }

    /// A record without the tables that the client does not [see](Self::sees); `None` if it has no such table. Only its form
    /// [for clients](ClusterRecord::for_clients) is complete in itself.
    pub fn limit(&self, record: &ClusterRecord) -> Option<ClusterRecord> {
        let is_seen = |table: &Table| table.is_hidden() || self.sees(table.role_name());
        if self.sees_all_tables() {
            return None;
        }
        let shown = record.tables.iter().filter(|it| is_seen(it)).map(|it| self.censor(it));
        let tables = Vec::from_iter(shown);
        (tables != record.tables).then(|| ClusterRecord { tables, ..record.clone() })
    }

    /// A table without those of its former names, and without the name of its source, that the client does not [see](Self::sees).
    pub fn censor(&self, table: &Table) -> Table {
        let mut table = table.clone();
        table.former_names.retain(|name| self.sees(name));
        if let Some(restore) = &mut table.restore
            && !self.sees(&TableSchema::table_name(&restore.source_name))
        {
            Arc::make_mut(restore).source_name.clear();
        }
        table
    }

    /// Whether the client may see the keys that monitoring shows, such as hot keys.
    pub fn sees_all_keys(&self) -> bool {
        self.everywhere >= Role::ReadOnly
    }

    /// The client, as the pools of a node count it.
    pub fn tenant(&self) -> Tenant {
        self.tenant
    }

    /// Checks a permission. Returns the reason for a refusal, or `None` if the client has the permission.
    pub fn refuse(&self, need: Need<'_>) -> Option<String> {
        let mut roles = self.tables.values().chain(self.prefixes.iter().map(|(_, role)| role));
        let has_any = self.everywhere > Role::None || roles.any(|role| *role > Role::None);
        let (what, table, needed, had) = match need {
            Need::Connect if has_any => return None,
            Need::Connect => ("use this cluster", None, Role::ReadOnly, Role::None),
            Need::Read(table) => ("read", Some(table), Role::ReadOnly, self.role_in(table)),
            Need::Write(table) => ("write to", Some(table), Role::ReadWrite, self.role_in(table)),
            Need::Change(table) => ("make or drop", Some(table), Role::Admin, self.role_in(table)),
            Need::Observe => ("see how nodes are", None, Role::Monitor, self.everywhere),
            Need::Operate => ("tell nodes what to do", None, Role::Admin, self.everywhere),
        };
        if had >= needed {
            return None;
        }
        let name = &self.name;
        Some(match table {
            Some(table) => format!(
                "{name} may not {what} table {table}: its role there is {had}, and {needed} is \
                 needed; an administrator can grant it with `quoit access grant`"
            ),
            None => format!(
                "{name} may not {what}: its role (in all tables) is {had}, and {needed} is needed; \
                 an administrator can grant it with `quoit access grant`"
            ),
        })
    }

    /// Like [`Self::refuse`], for a table that a request names by its id. Ids are easy to guess, so the reason has the name only if the
    /// client sees the table.
    pub fn refuse_by_id<'a>(
        &self,
        table: &'a Table,
        need: fn(&'a str) -> Need<'a>,
    ) -> Option<String> {
        let reason = self.refuse(need(table.role_name()))?;
        Some(if self.sees(table.role_name()) {
            reason
        } else {
            format!(
                "{} may not use the table with the id {}: its role there is none; an administrator can grant one with `quoit access grant`",
                self.name, table.id.0
            )
        })
    }

    /// Checks whether a client may send a request. Returns the reason for a refusal, or `None` if the request is
    /// allowed. `record` has the names of the tables.
    pub fn forbid<'a>(
        &self,
        message: &ClientRequest,
        record: Option<&'a ClusterRecord>,
    ) -> Option<String> {
        let by_id = |table: TableId, need: fn(&'a str) -> Need<'a>| match record
            .and_then(|it| it.table_or_owner(table))
        {
            Some(table) => self.refuse_by_id(table, need),
            None => self.refuse(Need::Connect),
        };
        let refuse = |needs| match needs {
            Needs::Read(table) => by_id(table, Need::Read),
            Needs::Write(table) => by_id(table, Need::Write),
            Needs::Other(need) => self.refuse(need),
        };
        if let ClientRequest::AskTable(AskTable { name, .. }) = message
            && !self.sees(name)
        {
            // The reason goes to the audit log, and the name may have any length.
            return self.refuse(Need::Read(&String::from_iter(name.chars().take(80))));
        }
        if let ClientRequest::Transact(transact) = message {
            let needs = |step: &Step| match step.work.writes() {
                true => Needs::Write(step.table),
                false => Needs::Read(step.table),
            };
            if let Some(reason) = transact.steps.iter().map(needs).find_map(refuse) {
                return Some(reason);
            }
        }
        if let ClientRequest::ChangeTables(ChangeTables { change, .. }) = message {
            match change {
                TableChange::Rename { renamings, .. } => {
                    let mut names =
                        renamings.iter().flat_map(|it| [it.from.clone(), it.stored_name()]);
                    let refusal = names.find_map(|name| self.refuse(Need::Change(&name)));
                    return refusal.or_else(|| self.refuse(Need::Connect));
                }
                // The name may be free, but no table is created.
                TableChange::Purge { name, .. } => return self.refuse(Need::Change(name)),
                TableChange::Truncate { name, .. } => {
                    return self.refuse(Need::Change(name)).or_else(|| {
                        record?.table(name).filter(|table| table.outlasts_drop())?;
                        self.refuse_another_table(record?)
                    });
                }
                _ => {}
            }
        }
        let needs = message.facts().needs;
        refuse(needs).or_else(|| match needs {
            Needs::Other(Need::Change(table)) if record?.table(table).is_none() => {
                self.refuse_another_table(record?)
            }
            _ => None,
        })
    }

    /// Keeps a tenant from taking all tables that a cluster can have: by the names of a prefix, or by dropped tables that are kept.
    pub fn refuse_another_table(&self, record: &ClusterRecord) -> Option<String> {
        let held =
            || record.owning_tables().filter(|it| self.role_in(it.role_name()) == Role::Admin);
        let has_only_its_names = self.prefixes.is_empty() && !held().any(Table::is_kept);
        let count = held().count();
        let is_allowed = self.everywhere == Role::Admin
            || has_only_its_names
            || leaves_room(count, record.free_tables());
        (!is_allowed).then(|| {
            format!(
                "{} has {count} tables, and the rest is for other clients: drop or purge one first",
                self.name
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::assignment::initial_record;
    use quoit_ring::{ClusterId, Member, NodeId, RingKey, TableOptions, VnodeCount, Zone};

    use super::*;

    fn grant(role: Role, tables: &[&str]) -> Grant {
        Grant { role, tables: tables.iter().map(|table| (*table).to_owned()).collect() }
    }

    #[test]
    fn each_role_allows_its_own_operations_and_no_others() {
        // Connect, read, write, change in table t, observe, operate.
        let needs = [
            Need::Connect,
            Need::Read("t"),
            Need::Write("t"),
            Need::Change("t"),
            Need::Observe,
            Need::Operate,
        ];
        for (grants, allowed) in [
            (vec![], [false; 6]),
            (vec![grant(Role::None, &[])], [false; 6]),
            (vec![grant(Role::ReadOnly, &[])], [true, true, false, false, true, false]),
            (vec![grant(Role::ReadWrite, &[])], [true, true, true, false, true, false]),
            (vec![grant(Role::Admin, &[])], [true; 6]),
            (vec![grant(Role::ReadOnly, &["t"])], [true, true, false, false, false, false]),
            (vec![grant(Role::ReadWrite, &["t"])], [true, true, true, false, false, false]),
            (vec![grant(Role::Admin, &["t"])], [true, true, true, true, false, false]),
            (vec![grant(Role::Admin, &["other"])], [true, false, false, false, false, false]),
            (
                vec![grant(Role::ReadOnly, &[]), grant(Role::ReadWrite, &["t"])],
                [true, true, true, false, true, false],
            ),
        ] {
            let rights = Rights::new("shop", &grants);
            let found = needs.map(|need| rights.refuse(need).is_none());
            assert_eq!(found, allowed, "{grants:?}");
        }
    }

    #[test]
    fn a_refusal_names_the_client_the_table_and_the_missing_role() {
        let rights = Rights::new("shop", &[grant(Role::ReadOnly, &["carts"])]);
        let text = rights.refuse(Need::Write("carts")).expect("it may not");
        let begins =
            "shop may not write to table carts: its role there is read-only, and read-write";
        assert!(text.starts_with(begins), "{text}");
    }

    #[test]
    fn a_tenant_sees_no_foreign_former_name_and_takes_only_its_share_by_kept_tables() {
        let rights = Rights::new("shop", &[grant(Role::Admin, &["carts", "baskets"])]);
        let member = Member {
            id: NodeId(1),
            address: ([127, 0, 0, 1], 7_000).into(),
            zone: Zone { datacenter: "d".to_owned(), rack: "r".to_owned() },
            capacity: 1,
        };
        let vnodes = VnodeCount::new(8).expect("a power of two");
        let record = initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, vec![member]);
        let mut record = record.expect("one member");
        let former_names = vec!["secret".to_owned(), "baskets".to_owned()];
        let carts =
            Table { former_names, ..Table::new(TableId(1), "carts", TableOptions::default()) };
        record.tables = vec![carts.clone()];
        assert_eq!(rights.limit(&record).expect("a name").tables[0].former_names, ["baskets"]);

        assert_eq!(rights.refuse_another_table(&record), None);
        let dropped = Some(quoit_ring::WallTime(1));
        let kept = Table { name: "carts/dropped/1".to_owned(), dropped, ..carts };
        record.tables.resize(quoit_ring::TABLES_MAX - 100, kept);
        assert!(rights.refuse_another_table(&record).is_some_and(|it| it.contains("purge")));
    }

    #[test]
    fn the_name_of_a_role_parses_to_the_role() {
        for role in Role::ALL {
            assert_eq!(role.name().parse(), Ok(role));
        }
        assert!("root".parse::<Role>().unwrap_err().to_string().contains("\"read-only\""));
    }
}
