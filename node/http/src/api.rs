//! Answers a request: finds its route, checks the client's rights, and calls the module that serves the route.

use std::time::{Duration, Instant, SystemTime};

use hyper::body::Incoming;
use hyper::header::{ALLOW, HOST, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::http::uri::Authority;
use hyper::{Method, Request, StatusCode, Version};
use quoit_client::NodeId;
use quoit_gateway::{Caller, Endpoint, FinishedRequest, Gateway, Need, Requester};

use crate::page::ClusterDocument;
use crate::problem::{Kind, Problem};
use crate::repetition::Repetition;
use crate::response::{self, JSON, Response};
use crate::rights::{self, bearer_token};
use crate::route::{DataRoute, Route, TableRoute};
use crate::tag::{self, Preconditions, Unmet};
use crate::{
    accept, addition, batch, edit, health, indexes, items, keys, listing, metrics, objects, owners,
    partition, tables, transactions, watch,
};

/// Deadline for the beginning of an answer, whatever the request. Each route has a shorter deadline of its own; this
/// one is a safety net.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(100);

/// The endpoint with health, metrics, the web page and `/v1`.
#[derive(Debug)]
pub struct Api {
    settings: ApiSettings,
    /// `None` on a node that does not serve the page.
    cluster: Option<ClusterDocument>,
    readiness: health::Readiness,
}

/// What the API serves beside health and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiSettings {
    /// Whether `/v1` serves the cluster's data.
    pub data: bool,
    /// Whether the web page is served, and with it the owners of keys.
    pub page: bool,
}

/// A request, until the module that serves its route takes it. So the body of a batch is still there if the batch is
/// refused.
struct Received(Option<Request<Incoming>>);

impl Received {
    fn request(&self) -> &Request<Incoming> {
        self.0.as_ref().expect("a request is taken last")
    }

    fn take(&mut self) -> Request<Incoming> {
        self.0.take().expect("a request is taken once")
    }
}

impl Endpoint for Api {
    async fn serve(
        &self,
        caller: &Caller,
        request: Request<Incoming>,
        gateway: &Gateway,
    ) -> Response {
        let is_write = !matches!(*request.method(), Method::GET | Method::HEAD);
        let repetition = Repetition::of_headers(request.headers()).filter(|_| is_write);
        // An upload may take any time, as long as its bytes keep coming.
        let timeout = if is_write && request.uri().path().starts_with("/v1/buckets/") {
            Duration::MAX
        } else {
            ANSWER_TIMEOUT
        };
        let mut received = Received(Some(request));
        let answering = self.route(gateway, caller, &mut received);
        let answered = match tokio::time::timeout(timeout, answering).await {
            Ok(answered) => answered,
            Err(_) if is_write => {
                let detail = "the request was not answered in time; it may be done, now or later";
                Err(Problem::unknown(detail).closing())
            }
            Err(_) => {
                Err(Problem::new(Kind::TimedOut, "the request was not answered in time").closing())
            }
        };
        let mut response = match answered {
            Ok(response) => response,
            Err(problem) => {
                let in_lines = match received.0.filter(is_batch) {
                    Some(batch) => Repetition::of_batch(batch).await,
                    None => None,
                };
                match repetition.or(in_lines) {
                    Some(repetition) => repetition.convert(problem).into_response(),
                    None => problem.into_response(),
                }
            }
        };
        // A browser must not guess that a stored value is HTML, and run its scripts.
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response
    }

    async fn run_in_background(&self, gateway: &Gateway) {
        if let Some(cluster) = &self.cluster {
            cluster.watch(gateway).await;
        }
    }
}

impl Api {
    /// The API of `node`, which the page names as the node that was asked.
    pub fn new(node: NodeId, settings: ApiSettings) -> Self {
        Self {
            settings,
            cluster: settings.page.then(|| ClusterDocument::new(node)),
            readiness: health::Readiness::default(),
        }
    }

    async fn route(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        received: &mut Received,
    ) -> Result<Response, Problem> {
        let request = received.request();
        check_host(request)?;
        check_method(request.method())?;
        let route = Route::of(request.uri().path())?;
        if !route.methods().contains(request.method()) {
            return Err(method_not_allowed(&route));
        }
        match route {
            Route::Healthz => Ok(health::healthz(gateway.host().health())),
            Route::Readyz => self.readiness.answer(request.uri().query(), gateway).await,
            Route::Metrics => metrics::answer(gateway, caller, received.take()).await,
            Route::OpenApi => Ok(openapi()),
            Route::Page(_) if self.is_probe_of_dynamodb(request) => {
                Ok(health::of_dynamodb(gateway.host().health()))
            }
            Route::Page(asset) => {
                // The files say nothing about the cluster, so they need no authentication.
                self.cluster.as_ref().ok_or_else(no_page)?;
                Ok(asset.response())
            }
            Route::Cluster => {
                self.cluster.as_ref().ok_or_else(no_page)?.answer(caller, request, gateway).await
            }
            Route::Data(route) => {
                let ApiSettings { data, page } = self.settings;
                let is_served = data || (page && !route.holds_data());
                if !is_served {
                    let detail = "this node serves no data by HTTP: set http.data = true";
                    return Err(Problem::new(Kind::NoSuchPath, detail).closing());
                }
                serve_data(gateway, caller, route, received).await
            }
        }
    }

    /// Whether a request asks for DynamoDB's line of health. The web page has the same path, and browsers prefer HTML.
    fn is_probe_of_dynamodb(&self, request: &Request<Incoming>) -> bool {
        let offered = [("text/plain", false), ("text/html", self.settings.page)];
        let wants_page = || accept::choose(request.headers(), &offered).unwrap_or(false);
        self.settings.data && request.uri().path() == "/" && !wants_page()
    }
}

/// Answers a request for tables or keys, which needs authentication.
async fn serve_data(
    gateway: &Gateway,
    caller: &Caller,
    route: DataRoute,
    received: &mut Received,
) -> Result<Response, Problem> {
    let request = received.request();
    let requester = gateway.authenticate(caller, request, bearer_token(request.headers())).await?;
    rights::check(&requester, &route, request.method())?;
    let Some(parent) = gateway.trace_parent(request.headers()) else {
        return dispatch(gateway, route, requester, received).await;
    };
    let (began, clock) = (SystemTime::now(), Instant::now());
    let (template, table) = (route.template(), route.table().map(ToOwned::to_owned));
    let method = request.method().to_string();
    let answered = dispatch(gateway, route, requester.traced(parent.trace), received).await;
    let status = match &answered {
        Ok(response) => response.status(),
        Err(problem) => problem.status(),
    };
    // Without such a table, the name is whatever the client has sent: keep it out of the spans.
    let table = table.filter(|_| status != StatusCode::NOT_FOUND);
    gateway.host().report(FinishedRequest {
        trace: parent.trace,
        parent: parent.span,
        method,
        route: template,
        call: None,
        table,
        status: status.as_u16(),
        began,
        took: clock.elapsed(),
    });
    answered
}

async fn dispatch(
    gateway: &Gateway,
    route: DataRoute,
    requester: Requester,
    received: &mut Received,
) -> Result<Response, Problem> {
    requester.admit()?;
    let request = received.request();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    // Only single keys and objects have entity tags, and writes check their preconditions before they change anything.
    let has_tag = matches!(route, DataRoute::Table(_, TableRoute::Key(_) | TableRoute::Object(_)));
    let preconditions = if is_read && !has_tag {
        Preconditions::of_headers(request.headers())?
    } else {
        Preconditions::default()
    };
    let changes_table = matches!(rights::need(&route, request.method()), Need::Change(_));
    if !is_read {
        let takes_context = matches!(route, DataRoute::Table(_, TableRoute::Key(_)))
            && request.method() != Method::PATCH;
        tag::refuse_unkept(request.headers(), takes_context, changes_table)?;
    }
    let action = rights::action(&route, request.method());
    let response = match route {
        DataRoute::Tables => tables::list(&requester, received.take()).await?,
        DataRoute::Transactions => transactions::serve(&requester, received.take()).await?,
        DataRoute::Table(table, TableRoute::Batch) => {
            let admitted = batch::admit(&requester, &table, received.request()).await?;
            admitted.serve(requester, received.take())
        }
        DataRoute::Table(table, route) => {
            let request = received.take();
            let answered = serve_table(gateway, &requester, &table, route, request).await;
            if changes_table {
                rights::note_change(&requester, action, &table, &answered);
            }
            answered?
        }
    };
    match preconditions.check_untagged() {
        Ok(()) => Ok(response),
        Err(Unmet::Match) => Err(tag::has_no_tag()),
        Err(Unmet::NoneMatch) => Ok(response::empty(StatusCode::NOT_MODIFIED)),
    }
}

/// Calls the function for the route and the method. The route must support the method.
async fn serve_table(
    gateway: &Gateway,
    requester: &Requester,
    table: &str,
    route: TableRoute,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    match route {
        TableRoute::Definition(full_name) => tables::serve(requester, &full_name, request).await,
        TableRoute::Rename => tables::names::rename(requester, table, request).await,
        TableRoute::Truncate => tables::names::truncate(requester, table, request).await,
        TableRoute::Keys => listing::serve(requester, table, request).await,
        TableRoute::Key(key) => match *request.method() {
            Method::PUT => keys::put(requester, table, key, request).await,
            Method::PATCH => edit::serve(requester, table, key, request).await,
            Method::DELETE => keys::delete(requester, table, key, request).await,
            _ => keys::get(requester, table, key, request).await,
        },
        TableRoute::Add(key) => addition::add(requester, table, key, request).await,
        TableRoute::Items(key) => match *request.method() {
            Method::DELETE => partition::delete(requester, table, key, request).await,
            _ => items::serve(requester, table, key, request).await,
        },
        TableRoute::Owners(key) => owners::serve(requester, table, key, request).await,
        TableRoute::Watch => watch::serve(gateway, requester, table, request).await,
        TableRoute::Indexes(route) => indexes::serve(requester, table, route, request).await,
        TableRoute::Object(key) => {
            Box::pin(objects::serve(gateway, requester, (table, &key), request)).await
        }
        TableRoute::Batch => unreachable!("`dispatch` serves batches"),
    }
}

/// Whether a request is a batch.
fn is_batch(request: &Request<Incoming>) -> bool {
    let route = Route::of(request.uri().path());
    request.method() == Method::POST
        && matches!(route, Ok(Route::Data(DataRoute::Table(_, TableRoute::Batch))))
}

/// Refuses a request with no `Host`, several, or a malformed one (RFC 9112, section 3.2). A proxy may have understood
/// such a request in another way, and may have checked it for another host.
fn check_host<T>(request: &Request<T>) -> Result<(), Problem> {
    let mut hosts = request.headers().get_all(HOST).iter();
    let detail = match (hosts.next(), hosts.next()) {
        (Some(host), None) if is_host(host) => return Ok(()),
        (None, None) if request.version() < Version::HTTP_11 => return Ok(()),
        (None, None) => "the request has no Host header: HTTP/1.1 requires one",
        (Some(_), None) => "the Host header must be a name or an address, with an optional port",
        (_, Some(_)) => "the request has more than one Host header",
    };
    Err(Problem::invalid(detail).closing())
}

/// Refuses a method that HTTP does not have (RFC 9110, section 9.1).
fn check_method(method: &Method) -> Result<(), Problem> {
    let known =
        ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH", "QUERY"];
    if known.contains(&method.as_str()) {
        return Ok(());
    }
    let detail = "this server knows no such method; methods are written in capitals";
    Err(Problem::new(Kind::UnknownMethod, detail).closing())
}

/// Whether this is a valid value of `Host`. An empty value is: clients send it for URIs without a host.
fn is_host(host: &HeaderValue) -> bool {
    host.is_empty()
        || Authority::try_from(host.as_bytes())
            .is_ok_and(|authority| !authority.as_str().contains('@'))
}

fn no_page() -> Problem {
    let detail = "this node serves no page: set http.page = true";
    Problem::new(Kind::NoSuchPath, detail).closing()
}

fn method_not_allowed(route: &Route) -> Problem {
    let methods: Vec<_> = route.methods().iter().map(Method::as_str).collect();
    let methods = methods.join(", ");
    let allow = HeaderValue::from_str(&methods).expect("methods are plain text");
    let detail = format!("this path accepts {methods}");
    Problem::new(Kind::MethodNotAllowed, detail).with_header(ALLOW, allow).closing()
}

fn openapi() -> Response {
    response::with_body(StatusCode::OK, JSON, include_str!("openapi.json"))
}
