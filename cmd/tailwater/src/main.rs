//! The binary `tailwater`.
//!
//! The commands are a library, because cargo starts to compile a library as soon as the metadata of
//! its dependencies is ready. A binary waits for their machine code, while the other cores idle.

use std::process::ExitCode;

fn main() -> ExitCode {
    tailwater::run()
}
