//! The workload `volume`: registers that are places in a block volume. Every few seconds, another server takes the volume over, while the
//! former one still has requests.
//!
//! Each write has FUA, and each read is followed by a flush. So nothing that a process has seen may be lost, and the registers are
//! linearizable. A place spans two pieces, so a write that is stored only in part reads as a number that nobody has written.

use std::sync::Arc;
use std::time::Duration;

use quoit_client::{Client, TableOptions};
use quoit_volumes::{Device, Error, Tuning, Volumes};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Connection;
use super::request::{Completion, Request};

const SIZE_BYTES: u64 = 1 << 40;
const PLACE_BYTES: usize = 8 << 10;
/// How long a server keeps the volume.
const SERVICE: Duration = Duration::from_secs(3);
/// What a read returns for bytes that nobody has written.
const INVENTED: i64 = -1;

/// The present server of the workload's volume.
#[derive(Default)]
pub(crate) struct Volume(Mutex<Option<Arc<Server>>>);

struct Server {
    device: Arc<Device>,
    since: Instant,
    /// The server crashes when its last request has ended.
    _running: JoinSet<()>,
}

impl Volume {
    /// Creates the volume and its table.
    pub(crate) async fn create(
        client: &Client,
        name: &str,
        options: TableOptions,
    ) -> Result<(), Box<dyn std::error::Error>> {
        client.create_table_for_volumes(name, options, &[]).await?;
        volumes_of(&Connection { client: client.clone(), table: client.table(name).await? })
            .create(name, SIZE_BYTES)
            .await?;
        Ok(())
    }

    /// Carries out a request of the workload `latest`. A deletion writes zeros.
    pub(super) async fn perform(&self, request: &Request, connection: &Connection) -> Completion {
        let server = match self.server(connection).await {
            Ok(server) => server,
            Err(error) => return Completion::Fail(error.to_string()),
        };
        let (device, offset) = (
            &server.device,
            (request.key.unsigned_abs() << 20) + (128 << 10) - PLACE_BYTES as u64 / 2,
        );
        let written = match (request.f, request.value.as_int()) {
            ("read", _) => {
                return match read(device, offset).await {
                    Ok(number) => Completion::Read(number.into(), None),
                    Err(Error::Missing) => Completion::Read(Some(INVENTED).into(), None),
                    Err(error) => Completion::Fail(error.to_string()),
                };
            }
            (_, Some(number)) => device.write(offset, &bytes_of(number), true).await,
            (_, None) => device.write(offset, &[0; PLACE_BYTES], true).await,
        };
        written.map_or_else(|error| Completion::Info(error.to_string()), |()| Completion::Done)
    }

    async fn server(&self, connection: &Connection) -> Result<Arc<Server>, Error> {
        let mut present = self.0.lock().await;
        if let Some(server) = present.as_ref().filter(|it| it.since.elapsed() < SERVICE) {
            return Ok(Arc::clone(server));
        }
        let tuning =
            Tuning { collect_s: 1, patience_s: 3, ..Tuning::of(&connection.client.limits()) };
        let device =
            Arc::new(volumes_of(connection).open(connection.table.name(), true, tuning).await?);
        let (mut running, shared) = (JoinSet::new(), Arc::clone(&device));
        running.spawn(async move { match shared.run().await {} });
        Ok(Arc::clone(present.insert(Arc::new(Server {
            device,
            since: Instant::now(),
            _running: running,
        }))))
    }
}

impl std::fmt::Debug for Volume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Volume").finish_non_exhaustive()
    }
}

fn volumes_of(Connection { client, table }: &Connection) -> Volumes {
    Volumes::new(table.cluster(), table.definition().id, &client.record())
}

async fn read(device: &Device, offset: u64) -> Result<Option<i64>, Error> {
    let bytes = device.read(offset, PLACE_BYTES as u64).await?.concat();
    device.flush().await?;
    let number = i64::from_be_bytes(*bytes.first_chunk().expect("a place is longer"));
    Ok(if bytes == bytes_of(number) { Some(number).filter(|it| *it != 0) } else { Some(INVENTED) })
}

fn bytes_of(number: i64) -> Vec<u8> {
    number.to_be_bytes().repeat(PLACE_BYTES / size_of::<i64>())
}
