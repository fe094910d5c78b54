//! `ouzel-next` stands in for the next release in the tests of a rolling upgrade. It is `ouzel` with one more feature
//! level, which changes no format. It is never shipped, because a real release will give that level a meaning.
//!
//! A cargo feature would have done the same, but every crate above `ouzel-protocol` would have been compiled twice.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use ouzel_protocol::FeatureLevel;

fn main() -> ExitCode {
    FeatureLevel::support_test_level();
    ouzel::main()
}
