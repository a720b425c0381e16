//! The command `quoit up`: what it prints, and when it stops. This is a module of the program; `quoit_node::up` has the cluster.

use std::path::Path;

use quoit_cli::{
    CommandError, command, count_of, node_rows, note, render_nodes_table, say, say_words,
};
use quoit_client::{ClientBuilder, with_sources};
use quoit_node::config::HttpSettings;
use quoit_node::stop::{StopReason, StopSignals};
use quoit_node::up::{
    Cluster, Notice, PreparedNode, READY_TIMEOUT, UP_DIRECTORY, UpError, UpOptions, prepare,
};

use crate::{bad_input, ca_failure, not_done};

pub(crate) fn up(options: &UpOptions) -> Result<(), CommandError> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(not_done)?;
    runtime.block_on(run_cluster(options))
}

async fn run_cluster(options: &UpOptions) -> Result<(), CommandError> {
    let prepared = prepare(options).map_err(up_failure)?;
    // Without --client, a command follows the variables. Another terminal may not have the same ones.
    let is_default = options.directory == Path::new(UP_DIRECTORY);
    if !is_default || quoit_cli::names_cluster_in_variables() {
        command::suggest_client(command::client_in(&prepared.client_directory));
    }
    let program = std::env::current_exe().map_err(not_done)?;
    let mut signals = StopSignals::listen(false).map_err(not_done)?;
    if prepared.is_new {
        note(&format!("made cluster {} in {}", prepared.cluster, options.directory.display()));
    }
    let mut cluster = Cluster::start(prepared, &program).await.map_err(up_failure)?;
    let report = |notice| note(&format!("{notice}"));
    cluster.manual_nodes().cloned().map(Notice::StartedByHand).for_each(report);
    let started = cluster.nodes().len() - cluster.manual_nodes().count();
    if started > 0 {
        note(&format!("starting {} ...", count_of(started as u64, "node")));
    }
    let ready = tokio::select! {
        ready = async {
            cluster.init().await?;
            cluster.wait_ready(READY_TIMEOUT).await?;
            cluster.resize().await
        } => ready,
        reason = wait_for_stop(&mut signals, || {}) => {
            note(&format!("{reason}"));
            cluster.stop(report).await;
            return Ok(());
        }
    };
    let result = match ready {
        Ok(()) => {
            print_cluster(&cluster).await;
            cluster.left_nodes().map(Notice::Left).for_each(report);
            let reloader = cluster.reloader();
            tokio::select! {
                error = cluster.watch(report) => Err(up_failure(error)),
                reason = wait_for_stop(&mut signals, || reloader.reload()) => {
                    note(&format!("{reason}"));
                    Ok(())
                }
            }
        }
        Err(error) => Err(up_failure(error)),
    };
    cluster.stop(report).await;
    result
}

/// Returns when the cluster is to stop. Calls `reload` for each SIGHUP that comes while the terminal is open. Without
/// a terminal, SIGHUP means that the session that started the cluster has ended; it then stops, unless `nohup` was used.
async fn wait_for_stop(signals: &mut StopSignals, reload: impl Fn()) -> StopReason {
    loop {
        let reason = signals.next().await;
        if reason != StopReason::Hangup || !signals.outlives_hangup() {
            return reason;
        }
        reload();
    }
}

/// Prints the nodes, as a client sees them, and commands to try.
async fn print_cluster(cluster: &Cluster) {
    let connecting =
        async { ClientBuilder::from_directory(cluster.client_directory())?.connect().await };
    match connecting.await {
        Ok(client) => {
            let record = client.record();
            let mut rows = node_rows(&record, |_| "serving".to_owned());
            rows.retain(|row| cluster.stays(row.id));
            say(render_nodes_table(&rows).trim_end());
            client.close().await;
            let processes = cluster.process_ids();
            let processes: Vec<String> =
                processes.map(|(id, process)| format!("{id} is process {process}")).collect();
            say_words(&processes.join(", "));
            // `cluster.nodes()` also contains nodes that leave or have just left.
            let is_member = |node: &&PreparedNode| {
                cluster.stays(node.id) && !cluster.left_nodes().any(|left| left == node.id)
            };
            let serving = cluster.nodes().iter().filter(is_member).map(|node| &node.config.http);
            let serving: Vec<_> = serving.filter(|http| http.data).collect();
            if let Some(first) = serving.first() {
                let addresses: Vec<_> = serving.iter().map(|http| http.url("/v1/tables")).collect();
                say_words(&format!("data by HTTP: {}", addresses.join(", ")));
                say(&format!("DynamoDB endpoint: {}", first.url("")));
            }
            let s3 =
                |node: &PreparedNode| Some((node.config.http.scheme(), node.config.s3.listen?));
            if let Some((scheme, address)) = cluster.nodes().iter().filter(is_member).find_map(s3) {
                say(&format!("S3 endpoint: {scheme}://{address}"));
            }
            if let Some(node) = cluster.nodes().iter().find(|node| node.config.http.page) {
                say(&format!("web page: {}", node.config.http.url("/")));
            }
        }
        Err(error) => {
            note(&format!("the nodes serve, but no client can connect: {}", with_sources(&error)))
        }
    }
    let program = command::client();
    // With a certificate of its own or with tokens, a request needs more than the address.
    let is_open =
        |http: &HttpSettings| http.data && http.tls.is_none() && http.token_file.is_none();
    let first = cluster.nodes().first().filter(|node| is_open(&node.config.http));
    let by_http = first.map_or_else(String::new, |node| {
        format!("  curl {}\n", node.config.http.url("/v1/tables/carts/keys/alice"))
    });
    say(&format!(
        "\nTry in another terminal:\n  {program} tables create carts --policy siblings\n  {program} put \
         carts alice '3 apples'\n  {program} get carts alice\n{by_http}\nCtrl-C stops all nodes; the data \
         is kept."
    ));
}

fn up_failure(error: UpError) -> CommandError {
    match error {
        UpError::Option(_)
        | UpError::Contradiction { .. }
        | UpError::NotOurs { .. }
        | UpError::Manifest { .. }
        | UpError::Config(_) => bad_input(error),
        UpError::Authority(error) => ca_failure(error.into()),
        UpError::Members(CommandError::BadInput(_)) => bad_input(error),
        UpError::Busy(_)
        | UpError::PortInUse { .. }
        | UpError::Listen { .. }
        | UpError::File { .. }
        | UpError::Start { .. }
        | UpError::Died { .. }
        | UpError::NotReady { .. }
        | UpError::Init(_)
        | UpError::Members(_)
        | UpError::AllDied(_) => not_done(error),
    }
}
