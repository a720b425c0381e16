//! One core alone: the tests pass events in and compare the complete lists of effects.

#![allow(unreachable_pub, reason = "one test program: its modules are seen by nobody else")]

mod access;
mod bench;
mod joint;
mod membership;
mod messages;
mod reads;
mod registers;
mod replica;
mod traces;
mod writes;
