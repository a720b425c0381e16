//! `quoit volume serve`.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use quoit_cli::{CommandError, Consent, Output, bytes_text, note, say};
use quoit_client::{Client, Table};
use quoit_volumes::{Device, Error, Tuning};
use serde_json::json;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::command::{failure, unless_taken_over};
use crate::connection::Server;
use crate::listener::Listener;
use crate::names::find;

/// Maximum number of connections. Further ones are closed at once.
const CONNECTIONS_MAX: usize = 64;
/// Least time between two reports of trouble, and between two attempts to accept after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// How often the server asks whether its table is full. The nodes give it 30 s to notice.
const QUOTA_EVERY: Duration = Duration::from_secs(5);
/// How long a server that has made its last flush waits for its clients to leave. Their requests get `ESHUTDOWN` meanwhile.
const LEAVING_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct ServeArguments {
    /// The volume, or a snapshot as VOLUME@NAME.
    name: String,
    /// The Unix socket, which only this user can use [default: NAME.sock].
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Listen on this port of 127.0.0.1 instead; 0 chooses a free one. Every user of the host can then read and write the volume.
    #[arg(long, conflicts_with = "socket")]
    port: Option<u16>,
    /// Fence a server that runs, or was killed within the last 10 s. It loses the writes since its last flush.
    #[arg(long)]
    take_over: bool,
    /// Where an accepted loss may have taken data, answer with what is left instead of an error: that may be older data, or zeros.
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    consent: Consent,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &ServeArguments,
    output: Output,
) -> Result<(), CommandError> {
    let found = find(client, &arguments.name).await?;
    let is_in_use = found.volumes.is_in_use(found.image).await.map_err(failure)?;
    if is_in_use && !arguments.take_over {
        return Err(unless_taken_over(Error::InUse(found.name)));
    }
    // All that can fail on this host comes first, so that a server that cannot start fences nobody.
    let listener = listen(arguments, &found.name).await?;
    if is_in_use {
        let loss =
            format!("the other server of {} will lose the writes since its last flush", found.name);
        arguments.consent.require(client, &loss, &found.name)?;
    }
    // Ctrl-C must still end the question above.
    let mut signals = Signals::new()?;
    // A server that has started since the check is not fenced without consent either.
    let takes_over = arguments.take_over && (is_in_use || arguments.consent.is_given());
    let tuning = Tuning { salvages: arguments.salvage, ..Tuning::of(&client.limits()) };
    let opened = found.volumes.open(&found.name, takes_over, tuning).await;
    let server = Arc::new(Server::new(found.name, opened.map_err(unless_taken_over)?));
    announce(&server, &listener.uri(), output);
    let serve = async {
        let mut connections = JoinSet::new();
        tokio::select! {
            never = accept(listener, &server, &mut connections) => match never {},
            never = report(&server) => match never {},
            never = follow_quota(client, &found.table, &server.device) => match never {},
            () = signals.next() => {}
        }
        note("flushing and stopping; a second signal gives up the writes that are not stored yet");
        let close = async {
            server.stop().await;
            server.device.close().await
        };
        tokio::select! {
            closed = close => {
                let _ = timeout(LEAVING_TIMEOUT, connections.join_all()).await;
                closed.map_err(failure)
            }
            () = signals.next() => Err(CommandError::Unknown("writes since the last flush may be lost".to_owned())),
        }
    };
    tokio::select! {
        never = server.device.run() => match never {},
        served = serve => served,
    }
}

async fn listen(arguments: &ServeArguments, name: &str) -> Result<Listener, CommandError> {
    let path = arguments.socket.clone().unwrap_or_else(|| format!("{name}.sock").into());
    let (place, listener) = match arguments.port {
        Some(port) => (format!("the port {port}"), Listener::at_port(port).await),
        None => (format!("{path:?}"), Listener::at_path(&path).await),
    };
    listener.map_err(|error| {
        CommandError::NotDone(format!(
            "cannot listen at {place} ({error}): choose another --socket or --port"
        ))
    })
}

fn announce(Server { name, device, .. }: &Server, uri: &str, output: Output) {
    let (size_bytes, is_read_only) = (device.image().size_bytes, device.image().is_snapshot());
    if output.is_json() {
        return say(&json!({ "name": name, "uri": uri, "size_bytes": size_bytes, "read_only": is_read_only }).to_string());
    }
    note(&format!(
        "serving {name} ({}{}) until Ctrl-C, at:",
        bytes_text(size_bytes),
        if is_read_only { ", read-only" } else { "" }
    ));
    say(uri);
}

/// Serves clients. Dropping the future closes the socket, but no connection.
async fn accept(
    listener: Listener,
    server: &Arc<Server>,
    connections: &mut JoinSet<()>,
) -> Infallible {
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok(client) if connections.len() < CONNECTIONS_MAX => {
                drop(connections.spawn(Arc::clone(server).serve(client)))
            }
            Ok(_) => drop(server.trouble.send_replace(format!(
                "a connection is closed, because {CONNECTIONS_MAX} are open"
            ))),
            Err(error) => {
                server.trouble.send_replace(format!("no connection can be accepted: {error}"));
                sleep(PAUSE).await;
            }
        }
    }
}

async fn follow_quota(client: &Client, table: &Table, device: &Device) -> Infallible {
    loop {
        let is_full =
            client.record().table_by_id(table.definition().id).is_some_and(|it| it.quota.is_full);
        device.set_full(is_full);
        sleep(QUOTA_EVERY).await;
        // After a failure, the known record will do.
        let _ = client.refresh_record().await;
    }
}

/// Tells the operator of trouble. A fenced server keeps running: a service manager would start it again, and so take the volume back.
async fn report(server: &Server) -> Infallible {
    let mut trouble = server.trouble.subscribe();
    loop {
        tokio::select! {
            _ = trouble.changed() => note(&trouble.borrow_and_update()),
            error = server.device.ended() => break note(&format!("{error}; all requests fail from here on, so stop this server")),
        }
        sleep(PAUSE).await;
    }
    std::future::pending().await
}

/// The signals that stop a server.
struct Signals(Signal, Signal);

impl Signals {
    fn new() -> Result<Self, CommandError> {
        let listen = |kind| {
            signal(kind).map_err(|error| {
                CommandError::NotDone(format!("the system gives no signals: {error}"))
            })
        };
        Ok(Self(listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?))
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
        }
    }
}
