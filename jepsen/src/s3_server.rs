//! The few requests of S3 that backups need, on loopback. `.ci/backups.sh` tests against a real server.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// The only access key that the server accepts. It does not check signatures.
pub const ACCESS_KEY: &str = "TESTACCESSKEY";
const BUCKET: &str = "/bucket";
const PARTS: &str = ".parts";

type Objects = BTreeMap<String, Vec<u8>>;

/// A server with one bucket, which runs until the tests end.
#[derive(Clone)]
pub struct Server {
    /// The endpoint, such as `http://127.0.0.1:40000`.
    pub url: String,
    objects: Arc<Mutex<Objects>>,
}

impl Server {
    /// Starts a server at a free port. Its bucket is empty and is called `bucket`.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let server = Self { url, objects: Arc::default() };
        let shared = server.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = shared.clone();
                thread::spawn(move || server.serve(&stream));
            }
        });
        server
    }

    /// The objects by their keys. The server waits while the caller holds them.
    pub fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().expect("no thread has failed")
    }

    /// Answers one request, and closes the connection.
    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().expect("a number"))];
        reader.read_exact(&mut body)?;
        let (status, body) = self.answer(&head, body);
        let head = format!(
            "HTTP/1.1 {status} Status\r\ncontent-length: {}\r\netag: \"1\"\r\nconnection: close\r\n\r\n",
            body.len()
        );
        stream.write_all(&[head.as_bytes(), &body].concat())
    }

    fn answer(&self, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        // Like S3, an error repeats the request, with its credentials.
        let error =
            |code| format!("<Error><Code>{code}</Code><Request>{head}</Request></Error>").into();
        let mut words = head.split(' ');
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        if !head.contains(&format!("Credential={ACCESS_KEY}/")) {
            return (403, error("InvalidAccessKeyId"));
        }
        let Some(target) = target.strip_prefix(BUCKET) else { return (404, error("NoSuchBucket")) };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameter = |name| query.split('&').find_map(|it| it.strip_prefix(name));
        let (mut objects, key) = (self.objects(), path.trim_start_matches('/'));
        // The parts of an upload wait in a folder that no client lists.
        let part = |number: &str| format!("{PARTS}/{key}/{number}");
        match (method, parameter("prefix=")) {
            ("GET", Some(prefix)) => (200, listing(&objects, &prefix.replace("%2F", "/")).into()),
            ("GET", None) => {
                objects.get(key).map_or((404, error("NoSuchKey")), |it| (200, it.clone()))
            }
            ("PUT", _) => {
                objects.insert(parameter("partNumber=").map_or(key.to_owned(), part), body);
                (200, Vec::new())
            }
            ("POST", _) if parameter("uploads").is_some() => {
                (200, "<Result><UploadId>1</UploadId></Result>".into())
            }
            ("POST", _) => {
                let parts =
                    (1..).map_while(|number: u32| objects.remove(&part(&number.to_string())));
                let whole = Vec::from_iter(parts).concat();
                objects.insert(key.to_owned(), whole);
                (200, "<Result><ETag>1</ETag></Result>".into())
            }
            ("DELETE", _) if parameter("uploadId=").is_some() => (204, Vec::new()),
            ("DELETE", _) => {
                objects.remove(key);
                (204, Vec::new())
            }
            _ => (501, error("NotImplemented")),
        }
    }
}

fn listing(objects: &Objects, prefix: &str) -> String {
    let entry = |(key, object): (&String, &Vec<u8>)| {
        Some(match key.strip_prefix(prefix)?.split_once('/') {
            Some((folder, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>",
                object.len()
            ),
        })
    };
    let entries: BTreeSet<String> = objects.iter().filter_map(entry).collect();
    format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries))
}
