//! Change feeds, and the background work that global indexes share with them (`internals/feeds.md`).
//!
//! A round stores an event together with its write, in the key's **outbox** (`coordinator::register`). The **publisher** of the
//! key's lane numbers the event, stores it in the feed, updates the global indexes, and then has it trimmed from the outbox.
//!
//! | module | job |
//! |---|---|
//! | [`outbox`] | reads the events of a state |
//! | [`publisher`] | publishes lanes |
//! | [`watch`] | serves the readers of lanes |
//! | [`due`] | reports the keys whose work is overdue, and measures the lag |
//! | [`sweep`] | takes feeds and indexes through their phases |
//! | [`states`] | makes the events of `latest` and `siblings` tables |

pub(crate) mod due;
pub mod outbox;
pub(crate) mod past;
pub(crate) mod publisher;
pub(crate) mod states;
pub(crate) mod sweep;
pub(crate) mod watch;
