//! Two futures side by side. Any core.

use std::pin::{Pin, pin};
use std::task::{Context, Poll};

/// Runs two futures at once and returns both outputs.
pub(crate) async fn both<A: Future, B: Future>(first: A, second: B) -> (A::Output, B::Output) {
    let mut first = pin!(first);
    let mut second = pin!(second);
    let mut of_first = None;
    let mut of_second = None;
    std::future::poll_fn(|ctx| {
        poll_into(first.as_mut(), &mut of_first, ctx);
        poll_into(second.as_mut(), &mut of_second, ctx);
        if of_first.is_some() && of_second.is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    (of_first.expect("polled to its end"), of_second.expect("polled to its end"))
}

/// Polls a future unless it has ended, and keeps its output.
fn poll_into<F: Future>(future: Pin<&mut F>, result: &mut Option<F::Output>, ctx: &mut Context<'_>) {
    if result.is_none()
        && let Poll::Ready(output) = future.poll(ctx)
    {
        *result = Some(output);
    }
}
