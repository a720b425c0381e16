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
    /// `/v1/tables/{table}`
    Table {
        /// The table's name.
        table: String,
        /// The name in the path, which may be longer: see [`stored_name`].
        full_name: String,
    },
    /// `/v1/tables/{table}/keys`
    Keys {
        /// The table's name.
        table: String,
    },
    /// `/v1/tables/{table}/keys/{key}`
    Key {
        /// The table's name.
        table: String,
        /// The partition key.
        partition: Bytes,
    },
    /// `/v1/tables/{table}/keys/{key}/add`
    Add {
        /// The table's name.
        table: String,
        /// The partition key.
        partition: Bytes,
    },
    /// `/v1/tables/{table}/keys/{key}/items`
    Items {
        /// The table's name.
        table: String,
        /// The partition key.
        partition: Bytes,
    },
    /// `/v1/tables/{table}/keys/{key}/owners`
    Owners {
        /// The table's name.
        table: String,
        /// The partition key.
        partition: Bytes,
    },
    /// `/v1/tables/{table}/watch`
    Watch {
        /// The table's name.
        table: String,
    },
    /// `/v1/tables/{table}/indexes`, and the paths below it
    Indexes {
        /// The table's name.
        table: String,
        /// The rest of the path.
        route: IndexRoute,
    },
    /// `/v1/buckets/{bucket}/objects/{key}`
    Object {
        /// The bucket's name.
        table: String,
        /// The key, which may have slashes.
        key: String,
    },
    /// `/v1/transactions`
    Transactions,
    /// `/v1/tables/{table}/batch`
    Batch {
        /// The table's name.
        table: String,
    },
}

impl DataRoute {
    /// The path with placeholders for the table and the key, for spans.
    pub(crate) fn template(&self) -> &'static str {
        match self {
            Self::Tables => "/v1/tables",
            Self::Transactions => "/v1/transactions",
            Self::Table { .. } => "/v1/tables/{table}",
            Self::Keys { .. } => "/v1/tables/{table}/keys",
            Self::Key { .. } => "/v1/tables/{table}/keys/{key}",
            Self::Add { .. } => "/v1/tables/{table}/keys/{key}/add",
            Self::Items { .. } => "/v1/tables/{table}/keys/{key}/items",
            Self::Owners { .. } => "/v1/tables/{table}/keys/{key}/owners",
            Self::Watch { .. } => "/v1/tables/{table}/watch",
            Self::Indexes { route, .. } => match route {
                IndexRoute::All => "/v1/tables/{table}/indexes",
                IndexRoute::One(_) => "/v1/tables/{table}/indexes/{index}",
                IndexRoute::Items(..) => "/v1/tables/{table}/indexes/{index}/keys/{key}/items",
            },
            Self::Batch { .. } => "/v1/tables/{table}/batch",
            Self::Object { .. } => "/v1/buckets/{bucket}/objects/{key}",
        }
    }

    /// Whether the answer contains stored data. The page looks up owners also on a node that serves no data.
    pub(crate) fn holds_data(&self) -> bool {
        match self {
            Self::Owners { .. } => false,
            Self::Tables
            | Self::Transactions
            | Self::Table { .. }
            | Self::Keys { .. }
            | Self::Key { .. }
            | Self::Add { .. }
            | Self::Items { .. }
            | Self::Watch { .. }
            | Self::Indexes { .. }
            | Self::Object { .. }
            | Self::Batch { .. } => true,
        }
    }

    /// The name of the table, if the path has one.
    pub(crate) fn table(&self) -> Option<&str> {
        match self {
            Self::Tables | Self::Transactions => None,
            Self::Table { table, .. }
            | Self::Keys { table }
            | Self::Key { table, .. }
            | Self::Add { table, .. }
            | Self::Items { table, .. }
            | Self::Indexes { table, .. }
            | Self::Owners { table, .. }
            | Self::Watch { table }
            | Self::Object { table, .. }
            | Self::Batch { table } => Some(table),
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
        Ok(match parts.as_slice() {
            ["healthz"] => Self::Healthz,
            ["readyz"] => Self::Readyz,
            ["metrics"] => Self::Metrics,
            ["v1", "openapi.json"] => Self::OpenApi,
            [""] | ["ui"] => Self::Page(Asset::Page),
            ["ui", "cluster.json"] => Self::Cluster,
            ["ui", name] => match Asset::of(name) {
                Some(asset) => Self::Page(asset),
                None => return Err(no_such_path()),
            },
            ["v1", "transactions"] => Self::Data(DataRoute::Transactions),
            ["v1", "buckets", name, "objects", key @ ..] if !matches!(key, [] | [""]) => {
                let key = String::from_utf8(decode(&key.join("/"), false)?.into());
                let key = key
                    .map_err(|_| Problem::invalid("the key of an object must be text in UTF-8"))?;
                Self::Data(DataRoute::Object { table: table(name)?, key })
            }
            ["v1", "tables"] => Self::Data(DataRoute::Tables),
            ["v1", "tables", name] if !name.is_empty() => {
                Self::Data(DataRoute::Table { table: table(name)?, full_name: full_name(name)? })
            }
            ["v1", "tables", name, "batch"] => Self::Data(DataRoute::Batch { table: table(name)? }),
            ["v1", "tables", name, "watch"] => Self::Data(DataRoute::Watch { table: table(name)? }),
            ["v1", "tables", name, "keys"] => Self::Data(DataRoute::Keys { table: table(name)? }),
            ["v1", "tables", name, "keys", key] if !key.is_empty() => {
                Self::Data(DataRoute::Key { table: table(name)?, partition: decode(key, false)? })
            }
            ["v1", "tables", name, "keys", key, "add"] if !key.is_empty() => {
                Self::Data(DataRoute::Add { table: table(name)?, partition: decode(key, false)? })
            }
            ["v1", "tables", name, "keys", key, "items"] if !key.is_empty() => {
                Self::Data(DataRoute::Items { table: table(name)?, partition: decode(key, false)? })
            }
            ["v1", "tables", name, "keys", key, "owners"] if !key.is_empty() => {
                let partition = decode(key, false)?;
                Self::Data(DataRoute::Owners { table: table(name)?, partition })
            }
            ["v1", "tables", name, "indexes", rest @ ..] => {
                Self::Data(DataRoute::Indexes { table: table(name)?, route: index_route(rest)? })
            }
            _ => {
                return Err(no_such_path());
            }
        })
    }

    /// The methods that the route supports.
    pub(crate) fn methods(&self) -> &'static [Method] {
        const GET: &[Method] = &[Method::GET, Method::HEAD];
        match self {
            Self::Healthz | Self::Readyz | Self::Metrics | Self::OpenApi => GET,
            Self::Page(_) | Self::Cluster => GET,
            Self::Data(route) => match route {
                DataRoute::Tables | DataRoute::Keys { .. } => GET,
                DataRoute::Items { .. } => &[Method::GET, Method::HEAD, Method::DELETE],
                DataRoute::Table { .. } => &[Method::GET, Method::HEAD, Method::PUT, Method::PATCH],
                DataRoute::Key { .. } => {
                    &[Method::GET, Method::HEAD, Method::PUT, Method::PATCH, Method::DELETE]
                }
                DataRoute::Add { .. } | DataRoute::Batch { .. } | DataRoute::Transactions => {
                    &[Method::POST]
                }
                DataRoute::Owners { .. } | DataRoute::Watch { .. } => GET,
                DataRoute::Indexes { route: IndexRoute::One(_), .. } | DataRoute::Object { .. } => {
                    &[Method::GET, Method::HEAD, Method::PUT, Method::DELETE]
                }
                DataRoute::Indexes { .. } => GET,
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
            Ok(Route::Data(DataRoute::Key { table, partition })) => (table, partition),
            other => panic!("{path}: {other:?}"),
        };
        assert_eq!(key("/v1/tables/t/keys/a"), ("t".into(), "a".into()));
        let every = (0..=255_u8).fold(String::new(), |text, byte| format!("{text}%{byte:02x}"));
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(key(&format!("/v1/tables/t/keys/{every}")).1, bytes);
        assert_eq!(key("/v1/tables/t/keys/a%2Fitems+%25").1, "a/items+%");
        assert!(matches!(
            Route::of("/v1/tables/t/keys/%ff/items"),
            Ok(Route::Data(DataRoute::Items { partition, .. })) if partition[..] == [0xff]
        ));
        assert!(matches!(
            Route::of("/v1/tables/t/keys/%ff/owners"),
            Ok(Route::Data(DataRoute::Owners { partition, .. })) if partition[..] == [0xff]
        ));
        assert!(matches!(
            Route::of("/v1/tables/t/keys/%ff/add"),
            Ok(Route::Data(DataRoute::Add { partition, .. })) if partition[..] == [0xff]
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
