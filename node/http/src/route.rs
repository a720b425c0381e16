//! Finds the route of a path. Keys may be any bytes, so they are decoded from the raw path and never treated as text.

use bytes::Bytes;
use hyper::Method;
use quoit_admin::stored_name;

use crate::assets::Asset;
use crate::indexes::IndexRoute;
use crate::problem::{Kind, Problem};

/// The route of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// `/healthz`
    Healthz,
    /// `/readyz`
    Readyz,
    /// `/metrics`
    Metrics,
    /// `/v1/openapi.json`
    OpenApi,
    /// `/`, and the other files of the web page in `/ui`
    Page(Asset),
    /// `/ui/cluster.json`: the state of the cluster, for the web page
    Cluster,
    /// The routes for tables and keys, which need authentication.
    Data(DataRoute),
}

/// A route for tables and keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DataRoute {
    /// `/v1/tables`
    Tables,
    /// `/v1/transactions`
    Transactions,
    /// A path of the table or the bucket with this stored name.
    Table(String, TableRoute),
}

/// A route of one table. The bytes are the partition key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TableRoute {
    /// `/v1/tables/{table}`, with the name in the path, which may be longer: see [`stored_name`].
    Definition(String),
    /// `/v1/tables/{table}/rename`
    Rename,
    /// `/v1/tables/{table}/truncate`
    Truncate,
    /// `/v1/tables/{table}/keys`
    Keys,
    /// `/v1/tables/{table}/keys/{key}`
    Key(Bytes),
    /// `/v1/tables/{table}/keys/{key}/add`
    Add(Bytes),
    /// `/v1/tables/{table}/keys/{key}/items`
    Items(Bytes),
    /// `/v1/tables/{table}/keys/{key}/owners`
    Owners(Bytes),
    /// `/v1/tables/{table}/watch`
    Watch,
    /// `/v1/tables/{table}/indexes`, and the paths below it
    Indexes(IndexRoute),
    /// `/v1/buckets/{bucket}/objects/{key}`, with the key, which may have slashes.
    Object(String),
    /// `/v1/tables/{table}/batch`
    Batch,
}

impl DataRoute {
    /// The path with placeholders for the table and the key, for spans.
    pub(crate) fn template(&self) -> &'static str {
        match self {
            Self::Tables => "/v1/tables",
            Self::Transactions => "/v1/transactions",
            Self::Table(_, route) => match route {
                TableRoute::Definition(_) => "/v1/tables/{table}",
                TableRoute::Rename => "/v1/tables/{table}/rename",
                TableRoute::Truncate => "/v1/tables/{table}/truncate",
                TableRoute::Keys => "/v1/tables/{table}/keys",
                TableRoute::Key(_) => "/v1/tables/{table}/keys/{key}",
                TableRoute::Add(_) => "/v1/tables/{table}/keys/{key}/add",
                TableRoute::Items(_) => "/v1/tables/{table}/keys/{key}/items",
                TableRoute::Owners(_) => "/v1/tables/{table}/keys/{key}/owners",
                TableRoute::Watch => "/v1/tables/{table}/watch",
                TableRoute::Indexes(route) => match route {
                    IndexRoute::All => "/v1/tables/{table}/indexes",
                    IndexRoute::One(_) => "/v1/tables/{table}/indexes/{index}",
                    IndexRoute::Items(..) => "/v1/tables/{table}/indexes/{index}/keys/{key}/items",
                },
                TableRoute::Batch => "/v1/tables/{table}/batch",
                TableRoute::Object(_) => "/v1/buckets/{bucket}/objects/{key}",
            },
        }
    }

    /// Whether the answer contains stored data. The page looks up owners also on a node that serves no data.
    pub(crate) fn holds_data(&self) -> bool {
        !matches!(self, Self::Table(_, TableRoute::Owners(_)))
    }

    /// The name of the table, if the path has one.
    pub(crate) fn table(&self) -> Option<&str> {
        match self {
            Self::Tables | Self::Transactions => None,
            Self::Table(table, _) => Some(table),
        }
    }
}

impl Route {
    /// Finds the route of a percent-encoded path.
    pub(crate) fn of(path: &str) -> Result<Self, Problem> {
        let parts: Vec<&str> = path.strip_prefix('/').unwrap_or(path).splitn(8, '/').collect();
        let full_name = |text: &str| {
            let bytes = decode(text, false)?;
            String::from_utf8(bytes.into())
                .map_err(|_| Problem::new(Kind::UnknownTable, "the name of a table must be text"))
        };
        // Roles refer to the stored name, so the rights must be checked with it.
        let table = |text: &str| full_name(text).map(|name| stored_name(&name));
        let of_table = |table, route| Self::Data(DataRoute::Table(table, route));
        Ok(match parts.as_slice() {
            ["healthz"] => Self::Healthz,
            ["readyz"] => Self::Readyz,
            ["metrics"] => Self::Metrics,
            ["v1", "openapi.json"] => Self::OpenApi,
            [""] | ["ui"] => Self::Page(Asset::Page),
            ["ui", "cluster.json"] => Self::Cluster,
            ["ui", name] => Self::Page(Asset::of(name).ok_or_else(no_such_path)?),
            ["v1", "transactions"] => Self::Data(DataRoute::Transactions),
            ["v1", "buckets", name, "objects", key @ ..] if !matches!(key, [] | [""]) => {
                let key = String::from_utf8(decode(&key.join("/"), false)?.into());
                let key = key
                    .map_err(|_| Problem::invalid("the key of an object must be text in UTF-8"))?;
                of_table(table(name)?, TableRoute::Object(key))
            }
            ["v1", "tables"] => Self::Data(DataRoute::Tables),
            ["v1", "tables", name] if !name.is_empty() => {
                of_table(table(name)?, TableRoute::Definition(full_name(name)?))
            }
            ["v1", "tables", name, "rename"] => of_table(table(name)?, TableRoute::Rename),
            ["v1", "tables", name, "truncate"] => of_table(table(name)?, TableRoute::Truncate),
            ["v1", "tables", name, "batch"] => of_table(table(name)?, TableRoute::Batch),
            ["v1", "tables", name, "watch"] => of_table(table(name)?, TableRoute::Watch),
            ["v1", "tables", name, "keys"] => of_table(table(name)?, TableRoute::Keys),
            ["v1", "tables", name, "keys", key] if !key.is_empty() => {
                of_table(table(name)?, TableRoute::Key(decode(key, false)?))
            }
            ["v1", "tables", name, "keys", key, "add"] if !key.is_empty() => {
                of_table(table(name)?, TableRoute::Add(decode(key, false)?))
            }
            ["v1", "tables", name, "keys", key, "items"] if !key.is_empty() => {
                of_table(table(name)?, TableRoute::Items(decode(key, false)?))
            }
            ["v1", "tables", name, "keys", key, "owners"] if !key.is_empty() => {
                let partition = decode(key, false)?;
                of_table(table(name)?, TableRoute::Owners(partition))
            }
            ["v1", "tables", name, "indexes", rest @ ..] => {
                of_table(table(name)?, TableRoute::Indexes(index_route(rest)?))
            }
            _ => return Err(no_such_path()),
        })
    }

    /// The methods that the route supports.
    pub(crate) fn methods(&self) -> &'static [Method] {
        const GET: &[Method] = &[Method::GET, Method::HEAD];
        match self {
            Self::Healthz | Self::Readyz | Self::Metrics | Self::OpenApi => GET,
            Self::Page(_) | Self::Cluster => GET,
            Self::Data(DataRoute::Tables) => GET,
            Self::Data(DataRoute::Transactions) => &[Method::POST],
            Self::Data(DataRoute::Table(_, route)) => match route {
                TableRoute::Keys | TableRoute::Owners(_) | TableRoute::Watch => GET,
                TableRoute::Items(_) => &[Method::GET, Method::HEAD, Method::DELETE],
                TableRoute::Definition(_) => {
                    &[Method::GET, Method::HEAD, Method::PUT, Method::PATCH]
                }
                TableRoute::Key(_) => {
                    &[Method::GET, Method::HEAD, Method::PUT, Method::PATCH, Method::DELETE]
                }
                TableRoute::Add(_)
                | TableRoute::Batch
                | TableRoute::Rename
                | TableRoute::Truncate => &[Method::POST],
                TableRoute::Indexes(IndexRoute::One(_)) | TableRoute::Object(_) => {
                    &[Method::GET, Method::HEAD, Method::PUT, Method::DELETE]
                }
                TableRoute::Indexes(_) => GET,
            },
        }
    }
}

fn index_route(parts: &[&str]) -> Result<IndexRoute, Problem> {
    let name =
        |text: &str| decode(text, false).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    match parts {
        [] => Ok(IndexRoute::All),
        [index] if !index.is_empty() => name(index).map(IndexRoute::One),
        // The empty string is a possible value of a field.
        [index, "keys", key, "items"] => Ok(IndexRoute::Items(name(index)?, decode(key, false)?)),
        _ => Err(no_such_path()),
    }
}

fn no_such_path() -> Problem {
    Problem::new(
        Kind::NoSuchPath,
        "available are / (a web page), /healthz, /readyz, /metrics, and the paths in /v1/openapi.json",
    )
}

/// Decodes percent-encoded text. In a query string, a plus sign stands for a space.
pub(crate) fn decode(text: &str, plus_is_space: bool) -> Result<Bytes, Problem> {
    let wrong =
        || Problem::invalid("a '%' is not followed by two hexadecimal digits: write %25 for a '%'");
    let digit =
        |byte: Option<u8>| byte.and_then(|byte| (byte as char).to_digit(16)).ok_or_else(wrong);
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let (high, low) = (digit(rest.next())?, digit(rest.next())?);
                u8::try_from(high * 16 + low).expect("two hexadecimal digits are a byte")
            }
            b'+' if plus_is_space => b' ',
            byte => byte,
        });
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_any_bytes() {
        let key = |path: &str| match Route::of(path) {
            Ok(Route::Data(DataRoute::Table(table, TableRoute::Key(partition)))) => {
                (table, partition)
            }
            other => panic!("{path}: {other:?}"),
        };
        assert_eq!(key("/v1/tables/t/keys/a"), ("t".into(), "a".into()));
        let every = (0..=255_u8).fold(String::new(), |text, byte| format!("{text}%{byte:02x}"));
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(key(&format!("/v1/tables/t/keys/{every}")).1, bytes);
        assert_eq!(key("/v1/tables/t/keys/a%2Fitems+%25").1, "a/items+%");
        assert!(matches!(
            Route::of("/v1/tables/t/keys/%ff/items"),
            Ok(Route::Data(DataRoute::Table(_, TableRoute::Items(key)))) if key[..] == [0xff]
        ));
        assert!(matches!(
            Route::of("/v1/tables/t/keys/%ff/owners"),
            Ok(Route::Data(DataRoute::Table(_, TableRoute::Owners(key)))) if key[..] == [0xff]
        ));
        assert!(matches!(
            Route::of("/v1/tables/t/keys/%ff/add"),
            Ok(Route::Data(DataRoute::Table(_, TableRoute::Add(key)))) if key[..] == [0xff]
        ));
    }

    #[test]
    fn unknown_and_malformed_paths_are_refused() {
        for path in [
            "/ui/",
            "/ui/nothing.js",
            "/ui/page.js/",
            "/v1",
            "/v1/tables/",
            "/v1/tables/t/keys/",
            "/healthz/",
            "/v1/tables/t/keys/a/b",
            "/v1/tables/t/keys/a/items/x",
            "/v1//t",
            "/v1/tables/t/keys//items",
            "/v1/tables/t/keys//owners",
            "/v1/tables/t/keys//add",
        ] {
            assert_eq!(Route::of(path).unwrap_err().kind, Kind::NoSuchPath, "{path}");
        }
        for path in [
            "/v1/tables/t/keys/%",
            "/v1/tables/t/keys/%4",
            "/v1/tables/t/keys/%+1",
            "/v1/tables/%gg",
        ] {
            assert_eq!(Route::of(path).unwrap_err().kind, Kind::Invalid, "{path}");
        }
        assert_eq!(Route::of("/v1/tables/%ff").unwrap_err().kind, Kind::UnknownTable);
    }
}
