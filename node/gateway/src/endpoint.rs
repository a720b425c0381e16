//! The interface between the gateway and an API that it serves.

use hyper::body::Incoming;

use crate::{Caller, Gateway, HttpResponse};

/// A request whose body has not been read.
pub type HttpRequest = hyper::Request<Incoming>;

/// An API over HTTP. All requests share the few threads of the server, so an endpoint must not block.
pub trait Endpoint: Send + Sync + 'static {
    /// Answers a request. The caller is not authenticated yet: see [`Gateway::authenticate`].
    fn serve(
        &self,
        caller: &Caller,
        request: HttpRequest,
        gateway: &Gateway,
    ) -> impl Future<Output = HttpResponse> + Send;

    /// Does the work that belongs to no request. The server calls this once, and drops the future when it stops.
    fn run_in_background(&self, _gateway: &Gateway) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}
