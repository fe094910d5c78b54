//! The entry point of the `ouzel` binary. The program itself is in `lib.rs`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    ouzel::main()
}
