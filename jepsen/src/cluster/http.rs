//! Requests to the HTTP port of a node.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::Cluster;

/// Maximum size of an answer.
const ANSWER_BYTES_MAX: u64 = 4 << 20;

impl Cluster {
    /// The whole answer of a node to `GET path`, from its status line on.
    pub(crate) async fn fetch(&self, at: usize, path: &str) -> std::io::Result<String> {
        let address = self.network.http_address(at);
        let mut stream = TcpStream::connect(address).await?;
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }
}
