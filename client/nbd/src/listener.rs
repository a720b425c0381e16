//! The socket of the server. NBD has no authentication, so this is a Unix socket that only its owner can use, or a port on loopback.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixSocket, UnixStream};

/// Number of connections that may wait to be accepted.
const BACKLOG: u32 = 128;

pub(crate) type Input = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type Output = Box<dyn AsyncWrite + Send + Unpin>;

/// A listening socket. Its file is removed when it is dropped.
pub(crate) enum Listener {
    Unix(UnixListener, PathBuf),
    Tcp(TcpListener, u16),
}

impl Listener {
    /// Listens at a path. A socket that a killed server has left there is replaced, but no other file.
    pub(crate) async fn at_path(path: &Path) -> io::Result<Self> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket());
        if is_socket
            && UnixStream::connect(path)
                .await
                .is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
        {
            fs::remove_file(path)?;
        }
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        // Nobody can connect before `listen`.
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        Ok(Self::Unix(socket.listen(BACKLOG)?, path.to_owned()))
    }

    pub(crate) async fn at_port(port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let port = listener.local_addr()?.port();
        Ok(Self::Tcp(listener, port))
    }

    /// The address for clients.
    pub(crate) fn uri(&self) -> String {
        let escaped = |byte: &u8| match byte.is_ascii_alphanumeric() || b"/._-@".contains(byte) {
            true => char::from(*byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        match self {
            Self::Unix(_, path) => format!(
                "nbd+unix:///?socket={}",
                String::from_iter(path.as_os_str().as_bytes().iter().map(escaped))
            ),
            Self::Tcp(_, port) => format!("nbd://{}:{port}", Ipv4Addr::LOCALHOST),
        }
    }

    pub(crate) async fn accept(&self) -> io::Result<(Input, Output)> {
        match self {
            Self::Unix(listener, _) => {
                let (input, output) = listener.accept().await?.0.into_split();
                Ok((Box::new(input), Box::new(output)))
            }
            Self::Tcp(listener, _) => {
                let (input, output) = listener.accept().await?.0.into_split();
                output.as_ref().set_nodelay(true)?;
                Ok((Box::new(input), Box::new(output)))
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            // The next server replaces a socket that stays.
            let _ = fs::remove_file(path);
        }
    }
}
