//! The logs of a small shop, and their pushes to a server.

mod formats;
mod request;
mod shop;
mod source;

pub use shop::{DemoLine, DemoShop};
pub use source::DemoSource;

/// A group of rules that fire during the shop's incidents, as the body of a post.
pub const RULES: &str = include_str!("rules.yaml");
