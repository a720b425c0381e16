//! Requests to the HTTP port of a node.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{Cluster, SERVER_NAME};

/// Maximum size of an answer.
const ANSWER_BYTES_MAX: u64 = 4 << 20;

impl Cluster {
    /// The whole answer of a node to `GET path`, from its status line on.
    pub(crate) async fn fetch(&self, at: usize, path: &str) -> io::Result<String> {
        let address = self.network.http_address(at);
        exchange(
            TcpStream::connect(address).await?,
            &format!("GET {path} HTTP/1.1\r\nHost: {address}"),
        )
        .await
    }

    /// Like [`Cluster::fetch`], by HTTPS and with an access token.
    ///
    /// # Panics
    /// If the cluster was prepared without [`ClusterOptions::serves_data`](super::ClusterOptions::serves_data).
    pub(crate) async fn fetch_with(
        &self,
        token: &str,
        at: usize,
        path: &str,
    ) -> io::Result<String> {
        let tls = TlsConnector::from(self.https.clone().expect("the nodes serve data"));
        let name = SERVER_NAME.try_into().map_err(io::Error::other)?;
        let stream = TcpStream::connect(self.network.http_address(at)).await?;
        let head =
            format!("GET {path} HTTP/1.1\r\nHost: {SERVER_NAME}\r\nAuthorization: Bearer {token}");
        exchange(tls.connect(name, stream).await?, &head).await
    }
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    head: &str,
) -> io::Result<String> {
    stream.write_all(format!("{head}\r\nConnection: close\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
