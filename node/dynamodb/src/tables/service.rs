//! DescribeLimits and DescribeEndpoints, which tools call before they use tables.

use hyper::header::HOST;
use quoit_gateway::Need;
use serde_json::json;

use super::definitions::UNITS_MAX;
use crate::context::Context;
use crate::error::Error;
use crate::model::structure;
use crate::operation::{Operation, Request};
use crate::reply::Reply;

/// How long a client may keep the address of the endpoint: a day, as in AWS.
const ENDPOINT_CACHE_MINUTES: u32 = 24 * 60;

structure! {
    pub(crate) struct DescribeLimits {}
}

structure! {
    pub(crate) struct DescribeEndpoints {}
}

impl Request for DescribeLimits {
    fn validate(self) -> Result<impl Operation, Error> {
        Ok(self)
    }
}

impl Operation for DescribeLimits {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        context.check(Need::Connect)?;
        Ok(Reply::of(&json!({
            "AccountMaxReadCapacityUnits": UNITS_MAX,
            "AccountMaxWriteCapacityUnits": UNITS_MAX,
            "TableMaxReadCapacityUnits": UNITS_MAX,
            "TableMaxWriteCapacityUnits": UNITS_MAX,
        })))
    }
}

impl Request for DescribeEndpoints {
    fn validate(self) -> Result<impl Operation, Error> {
        Ok(self)
    }
}

impl Operation for DescribeEndpoints {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        context.check(Need::Connect)?;
        // Only the client knows by which address it reaches this node, for example behind a load balancer.
        let host = context.headers.get(HOST).and_then(|host| host.to_str().ok());
        let address = host.ok_or_else(|| Error::invalid("The request has no valid Host header"))?;
        let endpoint =
            json!({ "Address": address, "CachePeriodInMinutes": ENDPOINT_CACHE_MINUTES });
        Ok(Reply::of(&json!({ "Endpoints": [endpoint] })))
    }
}
