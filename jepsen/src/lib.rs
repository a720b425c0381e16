//! The consistency suite. It runs real `quoit serve` processes as separate hosts, sends them workloads
//! through the client library, causes faults, records histories in Jepsen's form, checks them and writes
//! a report.
//!
//! ```console
//! $ cargo build --release -p quoit-node        # the program that is tested
//! $ cargo run --release -p quoit-jepsen -- test --workload register --nemesis partition --time 60
//! $ cargo run --release -p quoit-jepsen -- all --time 3600
//! $ cargo run --release -p quoit-jepsen -- list
//! $ cargo run --release -p quoit-jepsen -- check history.edn --model register
//! ```
//!
//! **Isolation.** A test restarts itself as process 1 of new network, mount and process namespaces
//! (`cluster::namespaces`). In them each node has a network namespace on a bridge, and nftables drops
//! packets at the receiver. However the test ends, by a signal, a panic or SIGKILL, the kernel ends its
//! processes and removes its networks and mounts. Nothing is visible outside. While a test runs, SIGINT
//! and SIGTERM must go to the inner process: `unshare`, which waits for it, ignores them. Ctrl-C reaches
//! both. Without root, `--network loopback` runs all nodes on 127.0.0.1, with all faults except those
//! that need a mounted disk.
//!
//! **Packets** that a fault delays, reorders, duplicates or damages pass through a relay in this process
//! (`relay`), so the suite does not need the kernel module netem. A node advertises the relay's address
//! instead of its own, as behind a NAT, and the relay recognises the link by the sender's address. Each
//! direction of each link has a queue of its own, of at most 4,096 packets and 8 MiB. On loopback the
//! relay also cuts links and drops packets. The history has a line with the relay's counts (`packets`).
//!
//! **Clocks.** The hosts' clocks stay as they are. A node adds an offset that it gets at its start, and
//! another one from a file (`QUOIT_CLOCK_OFFSET_FILE`, read every 5 ms), so its wall clock can jump
//! while it runs. Each change is a line of the history (`clocks`) and appears in the report.
//!
//! **Clients** run inside the namespaces too and can reach every node, even if the nodes cannot reach
//! each other. A client process does no more operations after one of unknown outcome; another process
//! replaces it. At the end all faults are healed, every node must recover, and anti-entropy compares the
//! replicas (`quoit repair run --wait`). Then every key is read from each replica alone, while all other
//! nodes are stopped (SIGSTOP), and finally by quorum. Reads of a `register` table always ask a majority, so
//! its keys are read by quorum only.
//!
//! **Disks.** After SIGKILL the kernel still has everything that a node wrote, so SIGKILL cannot reveal
//! a missing fsync. For `power-cut`, `power-blink`, `fail-fsync`, `slow-fsync`, `disk-errors`, `disk-hang`, `directory`,
//! `slow-join`, `directory-cut` and `mix` each
//! node keeps its data on a file system of the suite (FUSE; needs `/dev/fuse` and root). It lives in
//! this process' memory and knows what was synced: sectors by a sync of their file, names by a sync of
//! their directory. A power cut kills the node and then keeps all, nothing or a random part of what was
//! not synced, torn between sectors. A failed sync loses sectors for good, although they look written
//! until the power is cut. The model is that of the simulator's disk; here it is also under the files of
//! lsm-tree.
//!
//! **Sequences of faults.** Some bugs need two rare events, one after the other:
//! - `last-copy`: one node is down and misses writes. When it is back, a node with these writes is
//!   stopped, and a third one has lost its disk. In `last-copy-rot` every page of the third node's
//!   tables is damaged instead.
//! - `hints`: a node with hints is stopped when the nodes that the hints are for come back, and
//!   anti-entropy is off.
//! - `age`: some nodes miss writes, and all clocks jump ahead by twenty minutes. The nodes that missed
//!   writes run alone for a while, tombstones are garbage-collected (which advances in steps of 17.5
//!   minutes), and an old copy of a disk is restored.
//!
//! **Members** have names and one secret, and `quoit init` creates the cluster. They change with the commands of an
//! operator: `quoit join`, `leave`, `replace`, `remove`, `apply` and `cancel`. A host whose node has left gets another
//! one later, with a new name: after q-3 comes q-103. The final checks hold for the members of that moment.
//! - `members`: while data moves, a node is killed, stopped, cut off or loses its disk. Some members die
//!   for good and are removed or replaced, and a quarter of the plans are cancelled. With `session` no node
//!   loses its data, because a write at level one may be on a single node.
//! - `grow-shrink`: all hosts join in one plan, and leave in another. Every ten seconds a node is killed.
//!   Both plans are played to their end, also after `--time`. Use it with `insert`: every acknowledged
//!   element must be there at the end.
//! - `upgrade`: the cluster begins with the program of `--old`, which also creates all files. The nodes
//!   are stopped (SIGTERM) and started with the tested program, one after another. Every request must
//!   succeed, and so must a change of members after each node.
//!   With the tested program itself as `--old`, this is a rolling restart.
//!
//! **Datacenters.** With `--datacenters 2`, the nodes and the clients are divided over two datacenters, and the nodes
//! hold packets between them back for half of `--distance` (`[node] distance_ms`). `--levels` sets the level of all
//! reads and writes. At `local-quorum`, a read is sure to see only writes of its own datacenter. So each key belongs to
//! one datacenter, whose clients alone use it. After the last fault, every key is read in each datacenter. The nemesis
//! `datacenter-cut` cuts one datacenter off from the others. At `local-quorum`, no request may fail then. With
//! `datacenter-burn`, all nodes of a datacenter are lost for good and removed, and then new ones join there.
//!
//! **Stories with histories.** These nemeses say in the history when requests must succeed (`available`), and when they
//! may fail (`excused`): for 12 s after a fault, and as long as their level cannot be met.
//! - `datacenter-join`: the cluster begins without its last datacenter, which joins in one plan. In later rounds it
//!   leaves first, and in half of these a node is killed during the join.
//! - `datacenter-loss`: the last datacenter is lost for good and removed, by `quoit recover` if it had most voters. In
//!   later rounds new nodes join there first. In both stories, clients work in the other datacenters.
//! - `disk-hang`: the syncs of one node do not return, while it answers everything else. Its status must name a problem.
//! - `slow-join`: each sync of one member takes 0.4 s while a node joins. No time is excused. In later rounds that node leaves first.
//! - `directory`: one of the four data directories of a node fails, and later works again or is replaced.
//!
//! `all --changes` runs these, and all other tests in which members or datacenters change.
//!
//! **The DynamoDB endpoint.** The workloads `dynamodb-*` send signed requests by HTTPS, with a client that repeats calls as
//! AWS's SDKs do, and spoils 15 % of its attempts on purpose (`sdk`). One operation of the history is one call with all
//! its attempts. It has failed only if all attempts were refused, or if its condition was false. An error that no fault
//! justifies, such as an unknown table or access key, fails the test. The verdict has the counts of the calls. A further
//! 5 % of the attempts are held up, and arrive seconds after the answer. Only a call that a node has logged as in doubt may count again.
//!
//! **Feeds and indexes.** The workloads `watch`, `watch-latest` and `index` have observers beside their processes
//! (`observers`): three watchers that stop and continue from their cursors, and queries of four indexes (`indexes`). At
//! the end they compare the feed and the indexes with an export. `all --tracked` runs them with every nemesis.
//!
//! **Transactions.** The workloads `list-append` and `bank` have transactions over several keys. Histories of `list-append` have the
//! form that Elle reads, and a cycle of dependencies is drawn with the reason for each edge. `all --transactions` runs both with every
//! nemesis.
//!
//! `stories` plays what operators and clients do with several datacenters, step by step (`stories`). Another story
//! makes backups under faults of small disks, and compares each complete one with the history. The last one keeps a cluster under a
//! steady load for hours, and checks that its use of resources levels off.
//!
//! # What is checked
//!
//! | workload | table | model |
//! |---|---|---|
//! | `set` | `siblings`, read-modify-write | once an element is known to be in the set, every later read has it (`set-full`) |
//! | `insert`, `scan` | `latest`, unique inserts without reading | the same, by reads of single keys and by scans |
//! | `blind` | `siblings`, unique writes without context | the same: each value stays as a sibling |
//! | `register`, `delete` | `siblings` | every later read returns each known value unless a write may have covered it, and none that a known write has covered: nothing is lost, nothing resurrected |
//! | `latest` | `latest` | regular and monotonic by dots; linearizability is checked too, and its violations are allowed |
//! | `counter` | `siblings`, read-modify-write | every read is within bounds and not below an earlier one |
//! | `sloppy` | `siblings`, sloppy | as `register`, but only for the final reads: earlier stale reads are counted and allowed |
//! | `session` | `siblings`, all at level one | each process is a [`Session`](quoit_client::Session): it reads its own writes, and never less than before, judged by counts that the processes keep in the values; and no write is lost |
//! | `cas` | `register`; compare-and-sets expect the value that was met last | linearizable |
//! | `lock` | `register`; a process writes a number of its own if the key is absent, and later deletes it | the same: never two holders |
//! | `add` | `register`; additions are repeated under their id until the outcome is known, once at most | each acknowledged addition counts once, and the sums that additions return form one line |
//! | `append` | `register`; a list grows by writes with the context of a read | each read is a prefix of every later one |
//! | `dynamodb-add` | UpdateItem with `ADD` | as `add`: an acknowledged call counts once, a refused one never, any other at most once |
//! | `dynamodb-claim` | PutItem with `attribute_not_exists` | linearizable: one put wins, and is never told that its condition was false |
//! | `dynamodb-item` | conditional updates, plain puts; GetItem, Query in both directions, Scan | linearizable, whichever operation reads the item |
//! | `s3-object` | PutObject and uploads in parts, with and without conditions, each sent once; GetObject, ListObjectsV2 | linearizable, and each object is whole |
//! | `s3-coded` | the same, in a bucket with the erasure code 4+2 | the same |
//! | `watch` | `register` with a feed; writes, and compare-and-sets that replace or delete | linearizable; each write that took effect has one event, in order and with its old value; each watcher gets every number of a lane once, and all get the same events |
//! | `watch-latest` | `latest` with a feed | as `latest`; the same numbers; the events of a key never go back, and the last one is what the table holds |
//! | `index` | as `watch`, with global and local indexes | as `watch`; queries show only values that took effect; local indexes are consistent; in the end each index equals the table |
//! | `list-append` | `register`; transactions read several lists and append to them, beside operations on single keys | strictly serializable: the write, read, anti- and real-time dependencies have no cycle, and no read has an aborted or intermediate state |
//! | `bank` | two `register` tables; transfers are repeated under their idempotency ids | every read has the same total and no negative balance; an acknowledged transfer counts once, a failed one never, any other at most once; the same in a restored snapshot |
//!
//! A false condition tells what the key held, so it counts as a read.
//!
//! In every workload, no read may return the value of a failed write or a value that no process wrote. Each
//! anomaly is shown by the fewest lines that prove it. Linearizability is decided by the search of Wing, Gong
//! and Lowe, for one key at a time and within a limit of steps. The report says how many keys were not
//! decided.
//!
//! At the end all replicas of a key must hold the same values with the same write times. No two
//! acknowledged writes may share a dot. A value of an acknowledged write must be held with the time of
//! that write's dot. A replica may hold another time, or mention another actor, only if a write of
//! unknown outcome explains it. (A read returns the time of a value, but not its actor.) This paragraph does
//! not apply to `register` tables, whose replicas cannot be read alone.
//!
//! # What is not here
//!
//! Histories in which each process uses only one node, and the recovery of a cluster that has lost most
//! of its voters.
//!
//! # Planted bugs
//!
//! `planted` builds the node from a faulty copy of the workspace, and runs it with one bug at a time. Each file in
//! `simulations/planted/bugs` describes a bug, and its entry `suite` names the workloads and nemeses that must find
//! the bug. `test --plant NAME` runs any test with one bug. With `--quoit`, both commands build nothing, and use
//! that program, which `quoit-planted build-node` must have built.
//!
//! The simulator finds those bugs too. The suite has no tests for the bugs without such an entry, among them those of
//! several datacenters. Some of them it cannot find: no value expires here, no client sends the context of another key
//! or a request above the limits, the tables do not change, and some bugs need a message that is delayed beyond a whole
//! garbage collection.

mod arguments;
mod checker;
pub mod cli;
mod cluster;
mod datacenters;
mod history;
mod indexes;
mod matrix;
mod nemesis;
mod observers;
mod planted;
mod recorder;
mod relay;
mod report;
mod retry;
mod runner;
pub mod s3_server;
mod sdk;
mod stories;
mod workload;
