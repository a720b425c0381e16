//! A client whose certificate is revoked in the cluster record. No node may accept it, whatever becomes of the members.

use std::path::PathBuf;

use quoit_client::{ClientBuilder, with_sources};
use tokio::time::{Instant, sleep};

use super::{Cluster, ClusterError, POLL, READY_TIMEOUT};

impl Cluster {
    /// Issues a certificate, and revokes it. All members must run.
    pub(crate) async fn revoke_a_client(&self) -> Result<(), ClusterError> {
        let directory = self.revoked_directory();
        self.program
            .ca_issue_client(&self.secret, &directory, &self.network.written_addresses())
            .await?;
        let certificate = directory.join("client.pem");
        let (secret, certificate) = (self.secret.to_string_lossy(), certificate.to_string_lossy());
        let arguments = ["ca", "revoke", "--secret-file", &secret, &certificate];
        self.operate(&arguments, READY_TIMEOUT).await
    }

    /// Checks that each node refuses the client of [`Cluster::revoke_a_client`].
    pub(crate) async fn check_revocation(&self) -> Result<(), ClusterError> {
        let builder = ClientBuilder::from_directory(self.revoked_directory());
        let builder = builder.map_err(ClusterError::program)?;
        let began = Instant::now();
        for at in self.inside() {
            let node = self.nodes[at].id();
            loop {
                let connected =
                    builder.clone().contact_points([self.network.address(at)]).connect().await;
                match connected.map_err(|error| with_sources(&error)) {
                    Ok(_) => {
                        return Err(ClusterError::Wrong(format!(
                            "{node} accepts a revoked client"
                        )));
                    }
                    Err(reason) if reason.contains("Revoked") => break,
                    // Silence proves nothing: the node may still be starting.
                    Err(_) if began.elapsed() < READY_TIMEOUT => sleep(POLL).await,
                    Err(reason) => return Err(self.not_ready(READY_TIMEOUT, reason)),
                }
            }
        }
        Ok(())
    }

    fn revoked_directory(&self) -> PathBuf {
        self.client_directory.with_file_name("revoked-client")
    }
}
