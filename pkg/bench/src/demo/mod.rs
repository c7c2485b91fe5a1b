//! The logs of a small shop, and their pushes to a server.

mod formats;
mod request;
mod shop;
mod source;

pub use shop::{DemoLine, DemoShop};
pub use source::DemoSource;
