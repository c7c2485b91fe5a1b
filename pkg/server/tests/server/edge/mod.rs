//! End-to-end tests of the server over real sockets, with clients that send plain bytes.

mod admin;
mod client;
mod compare;
mod cursor;
mod drilldown;
mod ledger;
mod limits;
mod metric;
mod push;
mod read;
mod tail;
mod tail_of_tenants;
mod ui;
