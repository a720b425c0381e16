//! Requests of operators: the status of a node, and changes of tables and members.

use quoit_protocol::members::{ChangeMembers, MembersChange};
use quoit_protocol::status::NodeStatus;
use quoit_protocol::{AcceptLoss, AskStatus, ChangeTables, ClientResponse, TableChange};
use quoit_ring::{NodeId, Replicas, TableId, TableOptions};

use super::{World, node};

const CHANGE_DEADLINE_MS: u32 = 10_000;

impl World {
    #[track_caller]
    pub fn status(&mut self, id: NodeId) -> NodeStatus {
        match self.ask(id, AskStatus {}) {
            ClientResponse::Status(status) => *status,
            other => panic!("{other:?} is no status"),
        }
    }

    /// Accepts the loss of all data that a node may lack. The node must agree.
    #[track_caller]
    pub fn accept_loss(&mut self, id: NodeId) {
        let answer = self.ask(id, AcceptLoss { vnode: None });
        assert!(matches!(answer, ClientResponse::Status(_)), "{answer:?}");
    }

    /// Creates a table and waits until all running nodes know it.
    pub fn table(&mut self, name: &str, options: TableOptions) -> TableId {
        self.table_by(name, TableChange::Create { name: name.to_owned(), options })
    }

    /// Like [`World::table`], with any change that creates the table `name`.
    pub fn table_by(&mut self, name: &str, change: TableChange) -> TableId {
        let at = self.ids()[0];
        self.change_tables(at, change);
        self.run_until("the table is known", |world| {
            world.running_ids().iter().all(|id| world.record(*id).table(name).is_some())
        });
        self.record(at).table(name).expect("just made").id
    }

    /// Makes a change that must succeed. Other nodes may get the new record later.
    #[track_caller]
    pub fn change_tables(&mut self, at: NodeId, change: TableChange) {
        let answer = self.try_change_tables(at, change);
        assert!(matches!(answer, ClientResponse::Record(_)), "{answer:?}");
    }

    pub fn try_change_tables(&mut self, at: NodeId, change: TableChange) -> ClientResponse {
        self.ask(at, ChangeTables::new(change).within_ms(CHANGE_DEADLINE_MS))
    }

    /// Makes a change that must succeed. Does not wait for the moves that the change begins.
    #[track_caller]
    pub fn change_members(&mut self, at: NodeId, change: MembersChange) {
        let answer = self.try_change_members(at, change);
        assert!(matches!(answer, ClientResponse::Members(_)), "{answer:?}");
    }

    pub fn try_change_members(&mut self, at: NodeId, change: MembersChange) -> ClientResponse {
        self.ask(at, ChangeMembers { change, deadline_ms: CHANGE_DEADLINE_MS })
    }

    /// Begins a change of a table's N at node 1.
    pub fn rescale(&mut self, table: TableId, replicas: impl Into<Replicas>) {
        let replicas = replicas.into();
        self.change_members(node(1), MembersChange::StageReplicas(table, replicas.clone()));
        self.change_members(node(1), MembersChange::Rescale(vec![(table, replicas)]));
    }
}
