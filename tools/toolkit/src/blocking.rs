//! Runs a future from synchronous code, without compiling tokio's scheduler again for each caller.

use std::pin::Pin;

use tokio::runtime::Runtime;

/// Runs `main` to its end on this thread. Prefer this to [`Runtime::block_on`], which is generic over the future: each
/// call of that adds a copy of the scheduler's loop to the binary, and up to three copies of everything that `main`
/// awaits.
pub fn block_on<T>(runtime: &Runtime, main: impl Future<Output = T>) -> T {
    let mut output = None;
    block_on_boxed(runtime, Box::pin(async { output = Some(main.await) }));
    output.expect("the future has finished")
}

fn block_on_boxed(runtime: &Runtime, main: Pin<Box<dyn Future<Output = ()> + '_>>) {
    runtime.block_on(main);
}
