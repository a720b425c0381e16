//! What clients and nodes must know about a request to route, repeat, permit, count and audit it.
//!
//! Each request states these facts once, beside its message. Only the handler in the node's core lists all requests again.

use bytes::Bytes;
use quoit_ring::TableId;

use crate::rights::Need;
use crate::{Body, ClientResponse, Head};

/// A request of a client.
pub trait Describe {
    /// The answer, unless the request fails.
    type Answer: Body<ClientResponse>;

    /// The facts, which may depend on the request's content. Callers ask often, so this must not allocate.
    fn facts(&self) -> Facts<'_>;

    /// The field that a client fills in for each attempt.
    fn blank(&mut self) -> Blank<'_> {
        Blank::None
    }

    /// Reports the length in bytes of each part that a caller can make long.
    fn measure(&self, _report: &mut dyn FnMut(Part, usize)) {}

    /// What the action of [`Facts::audit`] concerns, for the audit log.
    fn audit_target(&self) -> Option<String> {
        None
    }
}

/// The facts about a request. There is no default: each one must be stated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Facts<'a> {
    /// The nodes that can answer.
    pub target: Target<'a>,
    /// The permission that the client needs.
    pub needs: Needs<'a>,
    /// Whether a client may send the request again.
    pub repeat: Repeat,
    /// Whether the outcome is reported as unknown if the answer is lost.
    pub is_write: bool,
    /// The name in a node's metrics and traces; `None` for requests that only keep a connection up to date.
    pub label: Option<Label>,
    /// The action in the audit log; `None` unless the request is administrative.
    pub audit: Option<&'static str>,
}

/// The nodes that can answer a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// The replicas of this partition key.
    Partition(&'a Head, &'a Bytes),
    /// The replicas of the head's virtual node.
    Vnode(&'a Head),
    /// The node that the caller names, or else any.
    Node,
}

/// The permission that a request needs. Requests for keys name their table by its id, and roles by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs<'a> {
    /// Read this table.
    Read(TableId),
    /// Write to this table.
    Write(TableId),
    /// A permission for which no table has to be looked up.
    Other(Need<'a>),
}

/// Whether a request may be sent again although an earlier attempt may have been carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// No.
    Never,
    /// After an attempt has failed. Two nodes that make the same change at once would only delay each other.
    InSequence,
    /// Also to a second node while the first has not answered yet.
    Hedged,
}

/// What a request counts as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Label {
    Get,
    Put,
    Delete,
    Scan,
    Export,
    /// A transaction, also one that only reads.
    Transaction,
    /// A read of a feed. It may wait for events, so its duration is no latency.
    Watch,
    /// Creating, altering or dropping a table.
    Table,
    /// Any other request of an operator.
    Status,
}

/// The field of a request that differs from one attempt to the next.
#[derive(Debug)]
pub enum Blank<'a> {
    /// All attempts are equal.
    None,
    /// The time that is left, in milliseconds.
    Deadline(&'a mut u32),
    /// All of the head but its table.
    Head(&'a mut Head),
}

/// A part of a request, by the limit on its length. Errors call the part by the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Limited like a key.
    Key(&'static str),
    /// Limited like a value.
    Value(&'static str),
    /// The name of a table.
    TableName,
    /// Limited only by the size of the whole request.
    Other,
}

impl<T: Describe> Describe for Box<T> {
    type Answer = T::Answer;

    fn facts(&self) -> Facts<'_> {
        T::facts(self)
    }

    fn blank(&mut self) -> Blank<'_> {
        T::blank(self)
    }

    fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
        T::measure(self, report);
    }

    fn audit_target(&self) -> Option<String> {
        T::audit_target(self)
    }
}

/// Like [`messages!`](crate::messages), and passes each method of [`Describe`] on to the body.
macro_rules! requests {
    ($(#[$doc:meta])* $name:ident { $($variant:ident($body:ty) = $kind:literal),+ $(,)? }) => {
        $crate::messages! { $(#[$doc])* $name { $($variant($body) = $kind),+ } }

        impl $name {
            /// See [`Describe::facts`].
            #[inline]
            pub fn facts(&self) -> Facts<'_> {
                match self { $(Self::$variant(body) => body.facts()),+ }
            }

            /// See [`Describe::blank`].
            pub fn blank(&mut self) -> Blank<'_> {
                match self { $(Self::$variant(body) => body.blank()),+ }
            }

            /// See [`Describe::measure`].
            pub fn measure(&self, report: &mut dyn FnMut(Part, usize)) {
                match self { $(Self::$variant(body) => body.measure(report)),+ }
            }

            /// See [`Describe::audit_target`].
            pub fn audit_target(&self) -> Option<String> {
                match self { $(Self::$variant(body) => body.audit_target()),+ }
            }

            /// Whether a response has the kind of [`Describe::Answer`].
            pub fn is_answered_by(&self, response: &ClientResponse) -> bool {
                response.kind() == match self {
                    $(Self::$variant(_) => <<$body as Describe>::Answer as Body<ClientResponse>>::KIND),+
                }
            }
        }
    };
}
pub(crate) use requests;

#[cfg(test)]
mod tests;
