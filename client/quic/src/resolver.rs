//! Resolves host names, with a deadline. A name may point elsewhere at each attempt to connect, so answers are not cached,
//! unless they come late.
//!
//! If the first name server is dead, the system's resolver needs 5 s or more for every answer. So a lookup outlasts its
//! callers' deadlines, and their next attempts get its answer. Each name has one lookup at a time.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, watch};

/// How long a caller waits that tries again. It may have other names, which must not wait for this one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a caller waits that asks only once: long enough for two dead name servers.
const ONLY_LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a late answer is used. It is not used up by one call: a caller may need several names at once, or one twice.
const LATE_ANSWER_FOR: Duration = Duration::from_secs(10);
/// Maximum number of addresses of one name. The others are ignored.
const ADDRESSES_MAX: usize = 1_024;
/// Limits the threads that wait for the system's resolver, which cannot be interrupted.
static THREADS: Semaphore = Semaphore::const_new(64);
/// The system's resolver. There is only one, so that a late answer also reaches the next client of this process.
static SYSTEM: LazyLock<NameResolver> =
    LazyLock::new(|| NameResolver::new(|address| Ok(address.to_socket_addrs()?.collect())));

type Source = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
/// The addresses of a name, or why it has none.
type Found = Result<Vec<SocketAddr>, String>;

/// A source of IP addresses for host names. The default is the system's resolver.
#[derive(Clone)]
pub struct NameResolver {
    source: Arc<Source>,
    /// The latest lookup of each `HOST:PORT`, while it is of use.
    lookups: Arc<Mutex<HashMap<String, Lookup>>>,
}

#[derive(Clone)]
struct Lookup {
    /// The answer, and when it has come.
    answer: watch::Receiver<Option<(Found, Instant)>>,
    /// Whether a caller has given up waiting.
    is_late: bool,
}

impl Lookup {
    fn is_of_use(&self, now: Instant) -> bool {
        // The thread is gone without an answer only if the source has panicked.
        let is_running = self.answer.has_changed().is_ok();
        self.answer.borrow().as_ref().map_or(is_running, |(found, at)| {
            self.is_late && found.is_ok() && now.duration_since(*at) < LATE_ANSWER_FOR
        })
    }
}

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
        Self { source: Arc::new(lookup), lookups: Arc::default() }
    }

    /// The IP addresses of `HOST:PORT`: at least one, IPv4 first. An IP address is returned at once.
    ///
    /// # Errors
    /// See [`ResolveError`].
    pub async fn resolve(&self, address: &impl ToString) -> Result<Vec<SocketAddr>, ResolveError> {
        self.resolve_within(address.to_string(), LOOKUP_TIMEOUT).await
    }

    /// Like [`NameResolver::resolve`], but waits longer, for a caller that does not try again.
    ///
    /// # Errors
    /// See [`ResolveError`].
    pub async fn resolve_once(
        &self,
        address: &impl ToString,
    ) -> Result<Vec<SocketAddr>, ResolveError> {
        self.resolve_within(address.to_string(), ONLY_LOOKUP_TIMEOUT).await
    }

    async fn resolve_within(
        &self,
        address: String,
        timeout: Duration,
    ) -> Result<Vec<SocketAddr>, ResolveError> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let found = tokio::time::timeout(timeout, self.look_up(&address)).await;
        let found = found.unwrap_or_else(|_| {
            if let Some(lookup) = self.lookups().get_mut(&address) {
                lookup.is_late = true;
            }
            Err(format!("the resolver has not answered within {} s", timeout.as_secs()))
        });
        found.map_err(|reason| ResolveError { address, reason })
    }

    async fn look_up(&self, address: &str) -> Found {
        let known = self.useful_lookups().get(address).cloned();
        let mut lookup = match known {
            Some(lookup) => lookup,
            None => self.start(address).await.map_err(|error| error.to_string())?,
        };
        let answer = lookup.answer.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        answer.map_or_else(|| Err("the lookup has failed".to_owned()), |(found, _)| found)
    }

    /// Starts a lookup, unless another caller does so first.
    async fn start(&self, address: &str) -> io::Result<Lookup> {
        let permit = THREADS.acquire().await.map_err(io::Error::other)?;
        let mut lookups = self.useful_lookups();
        if let Some(lookup) = lookups.get(address) {
            return Ok(lookup.clone());
        }
        let (source, name) = (Arc::clone(&self.source), address.to_owned());
        let (sender, answer) = watch::channel(None);
        // Not a blocking task of the runtime: the end of the program would wait for it.
        std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            sender.send_replace(Some((tidied(source(&name)), Instant::now())));
            drop(permit);
        })?;
        let lookup = Lookup { answer, is_late: false };
        lookups.insert(address.to_owned(), lookup.clone());
        Ok(lookup)
    }

    fn useful_lookups(&self) -> MutexGuard<'_, HashMap<String, Lookup>> {
        let (mut lookups, now) = (self.lookups(), Instant::now());
        lookups.retain(|_, lookup| lookup.is_of_use(now));
        lookups
    }

    fn lookups(&self) -> MutexGuard<'_, HashMap<String, Lookup>> {
        self.lookups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn tidied(answer: io::Result<Vec<SocketAddr>>) -> Found {
    let mut found = answer
        .map_err(|error| error.to_string().replace("failed to lookup address information: ", ""))?;
    found.sort_unstable();
    found.dedup();
    found.truncate(ADDRESSES_MAX);
    if found.is_empty() { Err("it has no address".to_owned()) } else { Ok(found) }
}

impl Default for NameResolver {
    fn default() -> Self {
        SYSTEM.clone()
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
    use std::sync::atomic::{AtomicU16, Ordering};
    use std::sync::mpsc;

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

    /// A resolver whose answers have the number of their lookup as the port. Each waits for a message, or the sender's end.
    fn counting() -> (NameResolver, mpsc::Sender<()>) {
        let (release, released) = mpsc::channel();
        let (released, count) = (Mutex::new(released), AtomicU16::new(1));
        let resolver = NameResolver::new(move |_| {
            let number = count.fetch_add(1, Ordering::Relaxed);
            let _ = released.lock().unwrap().recv();
            Ok(vec![([127, 0, 0, 1], number).into()])
        });
        (resolver, release)
    }

    #[tokio::test(start_paused = true)]
    async fn the_answer_of_a_slow_lookup_serves_the_next_attempts_for_a_while() {
        let (resolver, release) = counting();
        for _ in 0..3 {
            resolver.resolve(&"db:1").await.unwrap_err();
        }
        tokio::time::resume();
        drop(release);
        for _ in 0..2 {
            assert_eq!(resolver.resolve_once(&"db:1").await.unwrap()[0].port(), 1);
        }
        assert!(!resolver.lookups()["db:1"].is_of_use(Instant::now() + LATE_ANSWER_FOR));
    }

    #[tokio::test]
    async fn an_answer_in_time_is_not_used_again() {
        let (resolver, _) = counting();
        for number in 1..=3 {
            assert_eq!(resolver.resolve_once(&"db:1").await.unwrap()[0].port(), number);
        }
    }
}
