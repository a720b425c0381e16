//! Access to the endpoints for DynamoDB and S3. Beyond loopback, a node serves data only by HTTPS and only to known clients.
//! So the nodes get a certificate, and the client gets an access token.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quoit_signature::Credentials;
use rcgen::{CertifiedKey, KeyPair};
use rustls::{ClientConfig, RootCertStore};

use super::{Cluster, ClusterError, READY_TIMEOUT, file};

/// The name in the nodes' certificate for HTTPS. It is never resolved: the client connects to addresses.
pub(crate) const SERVER_NAME: &str = "quoit.test";
/// The name of the client, which is its access key id.
const CLIENT: &str = "jepsen";

/// The API of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Api {
    DynamoDb,
    S3,
}

/// Where the endpoint is, and how to authenticate there.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) api: Api,
    /// The HTTP addresses of all hosts, also of those without a node.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) tls: Arc<ClientConfig>,
    pub(crate) credentials: Credentials,
}

/// A self-signed certificate for HTTPS, which all nodes share.
pub(crate) struct HttpsCertificate(pub(crate) CertifiedKey<KeyPair>);

impl HttpsCertificate {
    pub(crate) fn new() -> Result<Self, ClusterError> {
        let made = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()]);
        made.map(Self).map_err(|error| ClusterError::Certificate(error.into()))
    }

    /// The settings of a client that trusts this certificate alone.
    pub(crate) fn trusted(&self) -> Result<Arc<ClientConfig>, ClusterError> {
        let mut roots = RootCertStore::empty();
        let added = roots.add(self.0.cert.der().clone());
        added.map_err(|error| ClusterError::Certificate(error.into()))?;
        Ok(Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()))
    }

    /// Writes the certificate and its key into the cluster's directory, which has the nodes' directories too. Returns the
    /// lines of `[http]` with which a node serves data.
    pub(super) fn install(&self, directory: &Path) -> Result<&'static str, ClusterError> {
        let CertifiedKey { cert, signing_key } = &self.0;
        for (name, text) in [("http.pem", cert.pem()), ("http.key", signing_key.serialize_pem())] {
            let path = directory.join(name);
            fs::write(&path, text).map_err(file("written", &path))?;
        }
        Ok(
            "data = true\nrequire_token = true\ncertificate = \"../http.pem\"\nkey = \"../http.key\"\n",
        )
    }
}

impl Cluster {
    /// Creates an access token. The cluster record has it, so it must also sign at nodes that join later.
    ///
    /// # Panics
    /// If the cluster was prepared without [`ClusterOptions::serves_data`](super::ClusterOptions::serves_data).
    pub(crate) async fn endpoint(&self, api: Api) -> Result<Endpoint, ClusterError> {
        let tls = self.https.clone().expect("the workload has asked for the endpoint");
        let (id, secret) = (CLIENT.to_owned(), self.create_token(CLIENT, "admin").await?);
        let credentials = Credentials { id, secret, session_token: None };
        Ok(Endpoint { api, addresses: self.addresses_of(api), tls, credentials })
    }

    /// Creates an access token with a role for the whole cluster.
    pub(crate) async fn create_token(
        &self,
        name: &str,
        role: &str,
    ) -> Result<String, ClusterError> {
        let arguments = ["token", "create", name, "--role", role];
        let token = self.program.output(&self.client_directory, &arguments, READY_TIMEOUT).await?;
        Ok(token.trim().to_owned())
    }

    /// The endpoint of another API, with the same access token.
    pub(crate) fn other_api(&self, endpoint: &Endpoint, api: Api) -> Endpoint {
        Endpoint { api, addresses: self.addresses_of(api), ..endpoint.clone() }
    }

    fn addresses_of(&self, api: Api) -> Vec<SocketAddr> {
        let address = |at| match api {
            Api::DynamoDb => self.network.http_address(at),
            Api::S3 => self.network.s3_address(at),
        };
        (0..self.nodes.len()).map(address).collect()
    }
}
