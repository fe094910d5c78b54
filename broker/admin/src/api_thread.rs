//! The thread that runs the handlers under `/api`. Clients decide how much work those do, for example when they search
//! records, so they run apart from the thread that serves the connections, `/health`, `/ready` and `/metrics`. The
//! `http` listener has another such thread, for both its connections and its handlers.

use std::io;
use std::thread::JoinHandle;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::responses::HttpError;

/// The running thread. Dropping it ends the thread.
pub(super) struct ApiThread {
    pub(super) runtime: Handle,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl ApiThread {
    pub(super) fn start(name: &str) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (end, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || _ = runtime.block_on(ended))?;
        Ok(Self { runtime: handle, running: Some((end, thread)) })
    }
}

impl Drop for ApiThread {
    fn drop(&mut self) {
        let Some((end, thread)) = self.running.take() else { return };
        drop(end);
        if thread.join().is_err() {
            tracing::error!("an HTTP thread panicked");
        }
    }
}

/// Runs a handler on the thread. The handler ends if its request is given up.
pub(super) async fn run(State(runtime): State<Handle>, request: Request, next: Next) -> Response {
    let mut task = JoinSet::new();
    task.spawn_on(next.run(request), &runtime);
    match task.join_next().await {
        Some(Ok(response)) => response,
        _ => HttpError::unavailable("the request did not complete", "the broker is shutting down").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::{Body, to_bytes};
    use axum::middleware::from_fn_with_state;
    use axum::routing::get;
    use hyper::service::Service;
    use hyper_util::service::TowerToHyperService;

    use super::*;

    #[tokio::test]
    async fn a_handler_does_not_run_on_the_thread_of_its_connection() {
        let thread = ApiThread::start("admin-api").unwrap();
        let name = get(async || std::thread::current().name().unwrap().to_owned());
        let router: Router =
            Router::new().route("/", name).route_layer(from_fn_with_state(thread.runtime.clone(), run));
        let Ok(response) = TowerToHyperService::new(router).call(Request::new(Body::empty())).await;
        assert_eq!(to_bytes(response.into_body(), 100).await.unwrap(), "admin-api");
    }
}
