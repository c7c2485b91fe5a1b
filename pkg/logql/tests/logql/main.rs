//! Tests of the public interface. They are one program, so that it is linked once.

mod corpus;
mod pipeline;
mod roundtrip;
mod spec;
