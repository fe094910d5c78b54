//! The background tasks of one shard, which are cancelled together when the shard closes.

use std::rc::Rc;

use ouzel_runtime::TaskHandle;
use ouzel_runtime::sync::Event;

use crate::shard::state::ShardState;

/// The tasks that run until a shard closes.
pub(crate) struct Tasks {
    state: Rc<ShardState>,
    /// Set to end the shard, and with it the broker.
    failed: Rc<Event>,
    handles: Vec<TaskHandle>,
}

impl Tasks {
    pub(crate) fn new(state: &Rc<ShardState>, failed: &Rc<Event>) -> Self {
        Self { state: Rc::clone(state), failed: Rc::clone(failed), handles: Vec::new() }
    }

    /// Starts a task that may finish at any time.
    #[track_caller]
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + 'static) {
        self.handles.push(self.state.shard.spawn(task));
    }

    /// Starts a task that the shard cannot work without. If it finishes before the broker stops, the shard fails.
    #[track_caller]
    pub(crate) fn spawn_vital(&mut self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        let state = Rc::clone(&self.state);
        let failed = Rc::clone(&self.failed);
        self.spawn(async move {
            task.await;
            if !state.stopping.is_set() {
                tracing::error!(shard = state.index.0, task = name, "an essential task exited: stopping the shard");
                failed.set();
            }
        });
    }

    pub(crate) fn cancel(self) {
        self.handles.iter().for_each(TaskHandle::cancel);
    }
}
