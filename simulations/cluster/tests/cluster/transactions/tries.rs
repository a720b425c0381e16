//! Tries that a test coordinates itself, task by task. So the test can stop a try at any step.

use quoit_core::CoreConfig;
use quoit_core::decision::{Decision, key_of};
use quoit_core::peer::PeerMessage;
use quoit_core::tasks::{KeyTask, PeerTask, TaskDone, WireDot};
use quoit_core::transactions::{Finding, PrepareKey, TransactionTask};
use quoit_protocol::transaction::{Step, TransactionVerdict};
use quoit_protocol::{Failure, Head, Key};
use quoit_ring::{HybridTime, NodeId, TableId};
use quoit_storage::version::{Actor, DecisionKey, Dot, Try};

use super::Bank;
use crate::world::{World, key, node, put};

/// The longest time for which requests wait for an intent. It is longer than their deadlines.
pub const PATIENT_MS: u32 = 8_000;

pub struct ScriptedTry {
    pub owner: Try,
    /// How long others wait for the next intents.
    pub patience_ms: u32,
    /// The cut time that the commit and the releases name.
    pub cut: Option<quoit_ring::WallTime>,
    /// The intents that were placed.
    intents: Vec<(TableId, Key, WireDot)>,
}

impl Bank {
    /// Three nodes. The table has had a transaction, and the keys "a" and "b" hold "old".
    pub fn opened(seed: u64) -> Self {
        Self::opened_with(seed, |_| {})
    }

    pub fn opened_with(seed: u64, configure: fn(&mut CoreConfig)) -> Self {
        Self::in_world(World::with(seed, 3, configure)).open()
    }

    /// Writes "old" to the keys "a" and "b", and gives the table its decisions.
    pub fn open(mut self) -> Self {
        self.write("a", "old");
        self.write("b", "old");
        assert_eq!(self.run(node(1), vec![self.add("first", 1)]).verdict, TransactionVerdict::Done);
        self.world.run_ms(1_500);
        self
    }

    /// Makes a plain write.
    pub fn write(&mut self, name: &'static str, value: &str) {
        let at = self.world.first_running();
        self.world.put(at, self.table, put(name, value)).expect("a majority is up");
    }

    /// The nodes that may coordinate a key of the table, the preferred one first.
    pub fn coordinators(&self, name: &str) -> [NodeId; 3] {
        self.world.coordinators(self.table, name.as_bytes()).try_into().expect("N is 3")
    }

    /// The greatest hybrid time of the nodes that run.
    pub fn latest_time(&mut self) -> HybridTime {
        let running = self.world.running_ids();
        running.into_iter().map(|id| self.time_of(id)).max().expect("a node runs")
    }

    /// A try that is younger than all earlier ones. Others wait for [`PATIENT_MS`] while they reach the node `coordinator`.
    pub fn begin_try(&mut self, coordinator: NodeId) -> ScriptedTry {
        self.calls += 1;
        let id = Dot { time: self.latest_time().plus_ms(1), actor: Actor(self.calls) };
        let table =
            self.world.record(coordinator).table_by_id(self.table).and_then(|it| it.decisions);
        let table = table.expect("the table has had a transaction");
        let decision = DecisionKey { table, id: format!("try {}", self.calls).into(), client: 0 };
        let owner = Try { id, decision, priority: id, coordinator };
        ScriptedTry { owner, patience_ms: PATIENT_MS, cut: None, intents: Vec::new() }
    }

    /// A try that has prepared "new" for the keys "a" and "b".
    pub fn prepared(&mut self, patience_ms: u32) -> ScriptedTry {
        let mut it = ScriptedTry { patience_ms, ..self.begin_try(node(1)) };
        self.prepare(&mut it, self.put("a", "new"));
        self.prepare(&mut it, self.put("b", "new"));
        it
    }

    pub fn prepare(&mut self, it: &mut ScriptedTry, step: Step) {
        let (table, key) = (step.table, step.key.clone());
        let request = self.send_prepare(None, it, step);
        let finding = self.task_done(request).expect("the step is prepared").finding;
        let Some(&Finding::Step(_, Some(intent), _)) = finding.as_deref() else {
            panic!("{finding:?}")
        };
        it.intents.push((table, key, intent));
    }

    /// Sends a prepare to a node; by default to the key's coordinator.
    pub fn send_prepare(&mut self, to: Option<NodeId>, it: &ScriptedTry, step: Step) -> u64 {
        let (owner, patience_ms) = (it.owner.clone().into(), it.patience_ms);
        let prepare = Box::new(PrepareKey { owner, patience_ms, work: step.work });
        self.send_task(to, (step.table, step.key), TransactionTask::Prepare(prepare))
    }

    /// Sends the commit, and returns whether the try is committed.
    pub fn commit(&mut self, it: &ScriptedTry) -> bool {
        let try_id = it.owner.id.into();
        let value =
            Decision { try_id, request_hash: 0, intents: it.intents.clone(), cut: it.cut }.encode();
        let begun = it.owner.id.time.previous();
        let request =
            self.send_task(None, it.decision(), TransactionTask::Commit { try_id, begun, value });
        self.task_done(request).expect("a majority is up").value.is_some()
    }

    /// Closes a try, as a node does that resolves its intent.
    pub fn close(&mut self, it: &ScriptedTry) {
        let request = self.send_task(None, it.decision(), TransactionTask::Close(it.owner.id.time));
        self.task_done(request).expect("a majority is up");
    }

    /// Releases one key of a committed try.
    pub fn release(&mut self, it: &ScriptedTry, name: &str) {
        let request = self.send_release(it, name);
        self.task_done(request).expect("the key is released");
    }

    pub fn send_release(&mut self, it: &ScriptedTry, name: &str) -> u64 {
        let listed = it.intents.iter().find(|(_, held, _)| *held == key(name));
        let (table, key, intent) = listed.expect("the key is prepared").clone();
        let task = TransactionTask::Release {
            try_id: it.owner.id.into(),
            committed: Some(intent),
            cut: it.cut,
        };
        self.send_task(None, (table, key), task)
    }

    fn send_task(
        &mut self,
        to: Option<NodeId>,
        (table, key): (TableId, Key),
        task: TransactionTask,
    ) -> u64 {
        let mut coordinators = to.into_iter().chain(self.world.coordinators(table, &key.partition));
        let to = coordinators.find(|id| self.world.is_running(*id)).expect("a replica runs");
        let head = Head { deadline_ms: 5_000, ..self.world.head(to, table, &key.partition) };
        let task = Box::new(PeerTask { head, key, task: KeyTask::Transaction(task) });
        self.world.send_as_peer(another(to), to, task.into())
    }

    pub fn task_done(&mut self, request: u64) -> Result<TaskDone, Failure> {
        match self.world.wait_for_peer(request) {
            PeerMessage::TaskDone(done) => Ok(*done),
            PeerMessage::Forwarded(it) => {
                Err(it.result.expect_err("only failures are answered so"))
            }
            other => panic!("a task is not answered by {other:?}"),
        }
    }

    /// The values of the keys "a" and "b".
    pub fn read_both(&mut self) -> [String; 2] {
        [self.read("a"), self.read("b")]
    }
}

impl ScriptedTry {
    /// The table and the key of the decision.
    pub fn decision(&self) -> (TableId, Key) {
        (self.owner.decision.table, key_of(&self.owner.decision))
    }
}

/// A member that is not this one.
pub fn another(id: NodeId) -> NodeId {
    if id == node(1) { node(2) } else { node(1) }
}
