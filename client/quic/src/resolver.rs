//! Resolves host names, with a deadline and without a cache: a name may point elsewhere at each attempt to connect.

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

/// Deadline of one lookup. The system's resolver repeats a lost question after 5 s, so a new lookup is faster.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of addresses of one name. The others are ignored.
const ADDRESSES_MAX: usize = 1_024;
/// Limits the threads that wait for the system's resolver, which cannot be interrupted.
static THREADS: Semaphore = Semaphore::const_new(64);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A source of IP addresses for host names. The default is the system's resolver.
#[derive(Clone)]
pub struct NameResolver(Arc<Lookup>);

/// A name has no address at the moment. Try again later.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolveError {
    address: String,
    reason: String,
}

impl NameResolver {
    /// A resolver that calls `lookup` with `HOST:PORT`. The function may block.
    pub fn new(
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(lookup))
    }

    /// The IP addresses of `HOST:PORT`: at least one, IPv4 first. An IP address is returned at once.
    ///
    /// # Errors
    /// See [`ResolveError`].
    pub async fn resolve(&self, address: &impl ToString) -> Result<Vec<SocketAddr>, ResolveError> {
        let address = address.to_string();
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, self.look_up(address.clone())).await;
        let reason = match found {
            Ok(Ok(mut found)) if !found.is_empty() => {
                found.sort_unstable();
                found.dedup();
                found.truncate(ADDRESSES_MAX);
                return Ok(found);
            }
            Ok(Ok(_)) => "it has no address".to_owned(),
            Ok(Err(error)) => {
                error.to_string().replace("failed to lookup address information: ", "")
            }
            Err(_) => {
                format!("the resolver has not answered within {} s", LOOKUP_TIMEOUT.as_secs())
            }
        };
        Err(ResolveError { address, reason })
    }

    async fn look_up(&self, address: String) -> io::Result<Vec<SocketAddr>> {
        let permit = THREADS.acquire().await.map_err(io::Error::other)?;
        let (lookup, (answer, answered)) = (Arc::clone(&self.0), oneshot::channel());
        // Not a blocking task of the runtime: the end of the program would wait for it.
        std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            // An error means that the deadline has passed.
            let _ = answer.send(lookup(&address));
            drop(permit);
        })?;
        answered.await.map_err(io::Error::other)?
    }
}

impl Default for NameResolver {
    fn default() -> Self {
        Self::new(|address| Ok(address.to_socket_addrs()?.collect()))
    }
}

impl fmt::Debug for NameResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NameResolver").finish_non_exhaustive()
    }
}

impl fmt::Display for ResolveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the name {} does not resolve ({})", self.address, self.reason)
    }
}

impl std::error::Error for ResolveError {}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};

    use super::*;

    #[tokio::test]
    async fn a_name_gives_each_address_once_and_an_ip_address_needs_no_lookup() {
        let [one, two]: [SocketAddr; 2] = ["10.0.0.1:1", "[::1]:1"].map(|it| it.parse().unwrap());
        let resolver = NameResolver::new(move |name| match name {
            "db:1" => Ok(vec![two, one, two]),
            _ => Err(io::Error::other("unknown")),
        });
        assert_eq!(resolver.resolve(&"db:1").await, Ok(vec![one, two]));
        assert_eq!(resolver.resolve(&two).await, Ok(vec![two]));
        let error = resolver.resolve(&"other:1").await.unwrap_err().to_string();
        assert_eq!(error, "the name other:1 does not resolve (unknown)");
    }

    #[tokio::test(start_paused = true)]
    async fn a_resolver_that_hangs_is_given_up() {
        let (_release, released) = mpsc::channel::<()>();
        let released = Mutex::new(released);
        let resolver = NameResolver::new(move |_| {
            released.lock().unwrap().recv().map(|()| Vec::new()).map_err(io::Error::other)
        });
        let error = resolver.resolve(&"db:1").await.unwrap_err().to_string();
        assert!(error.contains("has not answered within 2 s"), "{error}");
    }
}
