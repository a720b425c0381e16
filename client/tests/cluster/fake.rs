//! A cluster of fake nodes in this process, with real QUIC and TLS. A map replaces the store, and each test chooses
//! the reaction to each request.

#![expect(clippy::unwrap_used, reason = "this is a part of tests; clippy cannot tell")]

// The example `cost` includes this file by its path, which changes where modules are looked for.
#[path = "fake/indexes.rs"]
mod indexes;
#[path = "fake/registers.rs"]
mod registers;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Connection, ConnectionError, Endpoint, SendStream, ServerConfig};
use quoit_client::{Client, ClientBuilder, ClusterId, ClusterRecord, Identity, Limits, NodeId};
use quoit_protocol::frame::{
    BODY_BYTES_MAX, Frame, HEADER_BYTES, SHARED_STREAM_BODY_BYTES_MAX, take_frame,
};
use quoit_protocol::members::{CopyingStatus, Members, MembersChange};
use quoit_protocol::seen::CONTEXT_HASH_BYTES;
use quoit_protocol::{
    ALPN_CLIENT, ClientRequest, ClientResponse, Failure, FailureCode, Got, Item, Key,
    PROTOCOL_VERSION, Page, RecordAnswer, Scan, Seen, Sibling, TableChange, Welcome, Write,
    Written,
};
use quoit_ring::layout::{Change, apply};
use quoit_ring::{
    ConfigurationNumber, ConflictPolicy, Epoch, HybridTime, Member, RingKey, Table, TableId,
    TableOptions, VnodeCount, Zone,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tokio::sync::watch;

use registers::Registers;

pub(crate) const CLUSTER: ClusterId = ClusterId(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
/// A year that these tests do not live to see.
const NEVER: i32 = 2999;

/// An authority that signs certificates of nodes and clients.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Signs a certificate with these names that expires at the beginning of `year`.
    fn sign(&self, names: Vec<String>, year: i32) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    pub(crate) fn client(&self) -> Identity {
        self.client_until(NEVER)
    }

    /// The identity of a client whose certificate expires at the beginning of `year`.
    pub(crate) fn client_until(&self, year: i32) -> Identity {
        let (certificate, key) = self.sign(vec![format!("client.{CLUSTER}.quoit")], year);
        Identity {
            authority_pem: self.pem.clone().into(),
            certificate_pem: certificate.into(),
            key_pem: key.into(),
        }
    }

    fn server_config(&self, node: NodeId) -> ServerConfig {
        let names = vec![format!("{node}.{CLUSTER}.quoit"), format!("node.{CLUSTER}.quoit")];
        let (certificate, key) = self.sign(names, NEVER);
        let provider = Arc::new(default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.pem.as_bytes()).unwrap()).unwrap();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                .build()
                .unwrap();
        let mut tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            )
            .unwrap();
        tls.alpn_protocols = vec![ALPN_CLIENT.to_vec()];
        ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()))
    }
}

/// A node's reaction to a request.
pub(crate) enum Reaction {
    /// Answers from the map.
    Serve,
    /// Answers with values that do not match their checksums.
    Damage,
    /// Sends no answer.
    Ignore,
    /// Closes the connection.
    Hang,
    /// Carries out the request, and closes the connection instead of answering.
    LoseAnswer,
    /// Sends bytes that are not a frame.
    Garbage,
    Refuse(Failure),
}

type React = Arc<dyn Fn(NodeId, &ClientRequest) -> Reaction + Send + Sync>;

/// State that all nodes share.
struct State {
    /// Number of connections that their client has closed explicitly.
    explicit_closes: watch::Sender<usize>,
    record: Mutex<ClusterRecord>,
    /// Earlier records that the next requests for the record get.
    outdated: Mutex<Vec<ClusterRecord>>,
    items: Mutex<BTreeMap<(TableId, Key), Sibling>>,
    registers: Mutex<Registers>,
    /// The lag that pages of the index show.
    lag_ms: std::sync::atomic::AtomicU64,
    /// The ports that each welcome names.
    shard_ports: Mutex<Vec<u16>>,
}

/// The node that answers at a port, and its reactions there.
#[derive(Clone)]
struct Port {
    node: NodeId,
    react: React,
}

pub(crate) struct FakeCluster {
    pub(crate) contact_points: Vec<SocketAddr>,
    endpoints: Vec<Endpoint>,
    state: Arc<State>,
}

impl FakeCluster {
    /// Starts nodes n1 to n`count` with one table, `t`. `react` also chooses the reaction to a hello.
    pub(crate) fn start(
        authority: &Authority,
        count: u64,
        react: impl Fn(NodeId, &ClientRequest) -> Reaction + Send + Sync + 'static,
    ) -> Self {
        let endpoints: Vec<Endpoint> = (1..=count)
            .map(|id| {
                let config = authority.server_config(NodeId(id));
                Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap()
            })
            .collect();
        let contact_points: Vec<SocketAddr> =
            endpoints.iter().map(|endpoint| endpoint.local_addr().unwrap()).collect();
        let state = Arc::new(State {
            explicit_closes: watch::Sender::new(0),
            record: Mutex::new(record(&contact_points)),
            outdated: Mutex::default(),
            items: Mutex::default(),
            registers: Mutex::default(),
            lag_ms: 0.into(),
            shard_ports: Mutex::default(),
        });
        let react: React = Arc::new(react);
        for (id, endpoint) in (1..).zip(&endpoints) {
            let port = Port { node: NodeId(id), react: Arc::clone(&react) };
            tokio::spawn(serve(port, endpoint.clone(), Arc::clone(&state)));
        }
        Self { contact_points, endpoints, state }
    }

    /// Opens a further port at which a node answers, with other reactions. Returns the port's number.
    pub(crate) fn open_port(
        &self,
        authority: &Authority,
        node: NodeId,
        react: impl Fn(NodeId, &ClientRequest) -> Reaction + Send + Sync + 'static,
    ) -> u16 {
        let config = authority.server_config(node);
        let endpoint = Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
        let number = endpoint.local_addr().unwrap().port();
        let port = Port { node, react: Arc::new(react) };
        tokio::spawn(serve(port, endpoint, Arc::clone(&self.state)));
        number
    }

    /// Has all later welcomes name these ports as those of shards 1, 2, ...
    pub(crate) fn name_shard_ports(&self, ports: Vec<u16>) {
        *self.state.shard_ports.lock().unwrap() = ports;
    }

    /// Has this number of requests for the record answered with the present one, whatever changes.
    pub(crate) fn answer_outdated(&self, count: usize) {
        let record = self.state.record.lock().unwrap().clone();
        self.state.outdated.lock().unwrap().resize(count, record);
    }

    /// Uses certificates of this authority for all new connections.
    pub(crate) fn change_authority(&self, authority: &Authority) {
        for (id, endpoint) in (1..).zip(&self.endpoints) {
            endpoint.set_server_config(Some(authority.server_config(NodeId(id))));
        }
    }

    /// Writes a directory that [`ClientBuilder::from_directory`] can read.
    pub(crate) fn write_directory(&self, directory: &Path, identity: &Identity) {
        let write = |name: &str, bytes: &[u8]| fs::write(directory.join(name), bytes).unwrap();
        write("authority.pem", &identity.authority_pem);
        write("client.pem", &identity.certificate_pem);
        write("client.key", &identity.key_pem);
        let text = format!(
            "cluster = \"{CLUSTER}\"\ncontact_points = [\"{}\"]\nauthority = \"authority.pem\"\n\
             certificate = \"client.pem\"\nkey = \"client.key\"\n",
            self.contact_points[0]
        );
        write("client.toml", text.as_bytes());
    }

    /// Waits until clients have explicitly closed `count` connections.
    pub(crate) async fn explicit_closes(&self, count: usize) {
        let mut explicit_closes = self.state.explicit_closes.subscribe();
        explicit_closes.wait_for(|ended| *ended == count).await.unwrap();
    }

    /// A builder for clients of this cluster.
    pub(crate) fn builder(&self, authority: &Authority) -> ClientBuilder {
        Client::builder()
            .cluster(CLUSTER)
            .contact_points([self.contact_points[0]])
            .identity(authority.client())
    }

    pub(crate) fn items(&self) -> usize {
        self.state.items.lock().unwrap().len()
    }
}

/// A context that covers one write.
fn context() -> Bytes {
    context_of(HybridTime(7))
}

/// A context that covers the write with this time.
fn context_of(written: HybridTime) -> Bytes {
    let mut context = BytesMut::new();
    Seen::put(HybridTime::ZERO, [(1, written)].into_iter(), &mut context);
    context.extend_from_slice(&[0; CONTEXT_HASH_BYTES]);
    context.freeze()
}

pub(crate) fn failure(code: FailureCode, unknown: bool, message: &str) -> Failure {
    Failure {
        code,
        unknown,
        answered: 1,
        required: 2,
        retry_after_ms: 0,
        message: message.to_owned(),
        time: HybridTime(1),
    }
}

fn record(addresses: &[SocketAddr]) -> ClusterRecord {
    let count = addresses.len();
    let zone = Zone { datacenter: "d".into(), rack: "r".into() };
    let replication = count.min(3) as u8;
    let options = TableOptions { replication, ..TableOptions::default() };
    let record = ClusterRecord {
        cluster: CLUSTER,
        epoch: Epoch(1),
        ring_key: RingKey(1, 2),
        vnodes: VnodeCount::new(16).unwrap(),
        members: (1..)
            .zip(addresses)
            .map(|(id, &address)| Member {
                id: NodeId(id),
                address,
                zone: zone.clone(),
                capacity: 1,
            })
            .collect(),
        owners: vec![(0..count as u16).collect(); 16],
        configurations: vec![ConfigurationNumber(1); 16],
        tables: vec![Table::new(TableId(1), "t", options)],
        table_id_next: TableId(2),
        voters: vec![NodeId(1)],
        incarnations: Vec::new(),
        layout: None,
        extension: None,
    };
    record.check().unwrap();
    record
}

async fn serve(port: Port, endpoint: Endpoint, state: Arc<State>) {
    while let Some(incoming) = endpoint.accept().await {
        let (port, state) = (port.clone(), Arc::clone(&state));
        tokio::spawn(async move {
            if let Ok(connection) = incoming.await {
                // An error means that the test's client has closed the connection.
                let _ = converse(&port, connection.clone(), Arc::clone(&state)).await;
                if let ConnectionError::ApplicationClosed(_) = connection.closed().await {
                    state.explicit_closes.send_modify(|count| *count += 1);
                }
            }
        });
    }
}

type Broken = Box<dyn std::error::Error + Send + Sync>;

async fn converse(port: &Port, connection: Connection, state: Arc<State>) -> Result<(), Broken> {
    let (mut send, mut receive) = connection.accept_bi().await?;
    let (mut large, mut large_buffer) = (None::<quinn::RecvStream>, BytesMut::new());
    let mut buffer = BytesMut::new();
    loop {
        tokio::select! {
            chunk = receive.read_chunk(1 << 20, true) => {
                let Some(chunk) = chunk? else { return Ok(()) };
                buffer.extend_from_slice(&chunk.bytes);
                let mut answers = BytesMut::new();
                while let Some(frame) = take_frame(&mut buffer, SHARED_STREAM_BODY_BYTES_MAX)? {
                    answer(port, &connection, &frame, &state, &mut answers).await?;
                }
                send.write_chunk(answers.freeze()).await?;
            }
            stream = connection.accept_uni(), if large.is_none() => large = Some(stream?),
            chunk = async { large.as_mut().unwrap().read_chunk(1 << 20, true).await }, if large.is_some() => {
                match chunk? {
                    Some(chunk) => large_buffer.extend_from_slice(&chunk.bytes),
                    None => large = None,
                }
                let mut answers = BytesMut::new();
                while let Some(frame) = take_frame(&mut large_buffer, BODY_BYTES_MAX)? {
                    assert!(frame.body.len() > SHARED_STREAM_BODY_BYTES_MAX, "it should be shared");
                    answer(port, &connection, &frame, &state, &mut answers).await?;
                }
                send.write_chunk(answers.freeze()).await?;
            }
        }
    }
}

async fn answer(
    port: &Port,
    connection: &Connection,
    frame: &Frame,
    state: &State,
    answers: &mut BytesMut,
) -> Result<(), Broken> {
    let request = ClientRequest::read(frame)?;
    let node = port.node;
    let response = match (port.react)(node, &request) {
        Reaction::Serve => state.serve(node, request),
        Reaction::Damage => match state.serve(node, request) {
            ClientResponse::Got(mut got) => {
                got.siblings.iter_mut().for_each(|sibling| sibling.checksum ^= 1);
                got.into()
            }
            other => other,
        },
        Reaction::Ignore => return Ok(()),
        Reaction::Hang => {
            connection.close(9_u32.into(), b"hung up");
            return Ok(());
        }
        Reaction::LoseAnswer => {
            state.serve(node, request);
            connection.close(9_u32.into(), b"lost the answer");
            return Ok(());
        }
        Reaction::Garbage => {
            answers.extend_from_slice(&[0xff; 64]);
            return Ok(());
        }
        Reaction::Refuse(failure) => failure.into(),
    };
    let start = answers.len();
    response.put(frame.request, answers);
    if answers.len() - start > HEADER_BYTES + SHARED_STREAM_BODY_BYTES_MAX {
        let alone = answers.split_off(start).freeze();
        let mut stream: SendStream = connection.open_uni().await?;
        stream.write_chunk(alone).await?;
        stream.finish()?;
    }
    Ok(())
}

impl State {
    /// The cluster record, if a request is for a `register` table.
    fn record_of_register(&self, request: &ClientRequest) -> Option<ClusterRecord> {
        let record = self.record.lock().unwrap();
        let policy = record.table_by_id(request.head()?.table)?.options.policy;
        (policy == ConflictPolicy::Register).then(|| record.clone())
    }

    fn serve(&self, node: NodeId, request: ClientRequest) -> ClientResponse {
        if let Some(record) = self.record_of_register(&request) {
            return self.registers.lock().unwrap().serve(request, &record);
        }
        match request {
            ClientRequest::QueryIndex(_) | ClientRequest::ExportIndex(_) => {
                self.serve_index(node, request)
            }
            ClientRequest::ExportSpan(span) => self.serve_span(node, *span),
            _ => self.serve_items(node, request),
        }
    }

    /// Answers with the first virtual node that has items, but looks at no more than five.
    fn serve_span(&self, node: NodeId, span: quoit_protocol::ExportSpan) -> ClientResponse {
        let quoit_protocol::ExportSpan { mut export, index, end } = span;
        let end = end.min(export.head.vnode.0 + 5);
        let lag_ms = index.map_or(0, |_| self.lag_ms.load(Ordering::Relaxed));
        export.head.table = index.unwrap_or(export.head.table);
        loop {
            let ClientResponse::Page(page) = self.serve_items(node, export.clone().into()) else {
                unreachable!("an export is answered by a page")
            };
            let next = export.head.vnode.0 + u32::from(page.after.is_none());
            if !page.items.is_empty() || next == end {
                return Box::new(quoit_protocol::SpanPage { page, next, lag_ms }).into();
            }
            (export.head.vnode.0, export.after) = (next, None);
        }
    }

    fn serve_items(&self, node: NodeId, request: ClientRequest) -> ClientResponse {
        let time = HybridTime(7);
        let context = context();
        match request {
            ClientRequest::Hello(_) => {
                let record = Some(self.record.lock().unwrap().clone().into());
                let (version, limits) = (PROTOCOL_VERSION, Limits::default());
                let shard_ports = self.shard_ports.lock().unwrap().clone();
                Box::new(Welcome { version, node, record, time, limits, shard_ports }).into()
            }
            ClientRequest::Get(get) => {
                let items = self.items.lock().unwrap();
                let siblings = items.get(&(get.head.table, get.key)).cloned().into_iter().collect();
                Got { time, siblings, context, answered: 2, repaired: false }.into()
            }
            ClientRequest::Write(Write { head, key, value, checksum, .. }) => {
                let key = (head.table, key);
                let mut items = self.items.lock().unwrap();
                match value {
                    Some(value) => {
                        items
                            .insert(key, Sibling { value, checksum, expires: None, written: time });
                    }
                    None => {
                        items.remove(&key);
                    }
                }
                Written { time, context, dot: (1, time), acknowledged: 2 }.into()
            }
            ClientRequest::ReadLane(_) => {
                failure(FailureCode::Invalid, false, "it has no feeds").into()
            }
            ClientRequest::Scan(scan) => self.scan(&scan, false),
            ClientRequest::ScanDescending(scan) => self.scan(&scan.0, true),
            ClientRequest::Export(export) => {
                let record = self.record.lock().unwrap().clone();
                self.page(export.head.table, export.limit.min(3), false, |key| {
                    record.vnodes.vnode_of(record.token(&key.partition)) == export.head.vnode
                        && export.after.as_ref().is_none_or(|after| key > after)
                })
            }
            ClientRequest::ChangeTables(change) => {
                let mut record = self.record.lock().unwrap();
                match change.change {
                    TableChange::Create { name, options } => {
                        let id = record.table_id_next;
                        record.tables.push(Table::new(id, name, options));
                        record.table_id_next = TableId(id.0 + 1);
                    }
                    TableChange::CreatePlaced { .. } => {
                        return failure(FailureCode::Invalid, false, "there is one datacenter")
                            .into();
                    }
                    TableChange::CreateWithSchema { .. } | TableChange::SetSchema { .. } => {
                        return failure(FailureCode::Invalid, false, "it has no schemas").into();
                    }
                    TableChange::CreateTracked { .. } | TableChange::Track { .. } => {
                        return failure(FailureCode::Invalid, false, "it has no feeds").into();
                    }
                    TableChange::CreateOrdered { .. }
                    | TableChange::ConfigureBucket { .. }
                    | TableChange::ChangeQuota { .. }
                    | TableChange::CreateForVolumes { .. }
                    | TableChange::Purge { .. }
                    | TableChange::Truncate { .. }
                    | TableChange::Rename { .. }
                    | TableChange::DropExactly { .. } => {
                        return failure(FailureCode::Invalid, false, "it has no buckets").into();
                    }
                    TableChange::Drop { name } => record.tables.retain(|table| table.name != name),
                    TableChange::Alter { name, alteration } => {
                        let mut tables = record.tables.iter_mut();
                        let table = tables.find(|table| table.name == name).expect("it is there");
                        *table = table.altered(alteration.apply(&table.options));
                    }
                }
                record.epoch = Epoch(record.epoch.0 + 1);
                Box::new(RecordAnswer::new(Some(record.clone().into()), time)).into()
            }
            ClientRequest::AskTime(_) => Box::new(RecordAnswer::new(None, time)).into(),
            ClientRequest::AskRecord(_) | ClientRequest::AskNewerRecord(_) => {
                let outdated = self.outdated.lock().unwrap().pop();
                let record = outdated.unwrap_or_else(|| self.record.lock().unwrap().clone());
                Box::new(RecordAnswer::new(Some(record.into()), time)).into()
            }
            ClientRequest::ChangeKey(_) => {
                failure(FailureCode::Invalid, false, "this is no register table").into()
            }
            ClientRequest::AskMembers(_) => self.members(node),
            ClientRequest::ChangeMembers(asked) => self.change_members(node, asked.change),
            _ => failure(FailureCode::NotServing, false, "no status here").into(),
        }
    }

    fn members(&self, node: NodeId) -> ClientResponse {
        let record = Some(self.record.lock().unwrap().clone());
        let copying = CopyingStatus::default();
        Box::new(Members { node, votes_as: Some(0), record, accepted: None, copying }).into()
    }

    fn change_members(&self, node: NodeId, change: MembersChange) -> ClientResponse {
        let change = match change {
            MembersChange::Stage(staged) => Change::Stage(staged),
            MembersChange::Cancel => Change::Cancel,
            MembersChange::Apply(plan) | MembersChange::ApplyInstead(plan) => Change::Apply(plan),
            MembersChange::Claim(_) => unreachable!("only nodes claim names"),
            MembersChange::Shards(_) => unreachable!("this node cannot split"),
            MembersChange::AcceptLoss(losses) => Change::AcceptLoss(losses),
            MembersChange::Rebuilt(_) => unreachable!("this node has no buckets"),
            MembersChange::StageReplicas(table, replicas) => Change::StageReplicas(table, replicas),
            MembersChange::Rescale(staged) => Change::Rescale(staged),
            MembersChange::Recover(record) => {
                *self.record.lock().unwrap() = *record;
                return self.members(node);
            }
        };
        let mut record = self.record.lock().unwrap();
        match apply(&record, &change) {
            Ok(next) => *record = next,
            Err(error) => {
                return failure(FailureCode::Invalid, false, &error.to_string()).into();
            }
        }
        drop(record);
        self.members(node)
    }

    fn scan(&self, scan: &Scan, is_descending: bool) -> ClientResponse {
        self.page(scan.head.table, scan.limit, is_descending, |key| {
            key.partition == scan.partition
                && key.sort >= scan.from
                && scan.to.as_ref().is_none_or(|to| key.sort < to)
        })
    }

    fn page(
        &self,
        table: TableId,
        limit: u32,
        is_descending: bool,
        wanted: impl Fn(&Key) -> bool,
    ) -> ClientResponse {
        let items = self.items.lock().unwrap();
        let mut found: Vec<_> =
            items.iter().filter(|((of, key), _)| *of == table && wanted(key)).collect();
        if is_descending {
            found.reverse();
        }
        let mut found = found.into_iter();
        let page: Vec<Item> = found
            .by_ref()
            .take(limit as usize)
            .map(|((_, key), sibling)| Item {
                key: key.clone(),
                siblings: vec![sibling.clone()],
                context: context(),
            })
            .collect();
        let after = found.next().and(page.last()).map(|item| item.key.clone());
        Page { time: HybridTime(7), items: page, after }.into()
    }
}
