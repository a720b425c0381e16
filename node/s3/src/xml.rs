//! The XML of requests and answers.

mod reading;
mod writing;

pub(crate) use reading::{Element, malformed};
pub(crate) use writing::{DECLARATION, Document};
