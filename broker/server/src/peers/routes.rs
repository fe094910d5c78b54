//! The handlers of one shard's calls. Each service registers its own when it starts.

use std::any::{Any, TypeId, type_name};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ouzel_protocol::peer::Caller;

use crate::peers::call::{PeerCall, ShardCall};
use crate::peers::calls::{self, CallVisitor};

/// A function that starts a call. It returns `None` if its service has stopped.
type Handler<C> = Box<dyn Fn(C, Caller) -> Option<LocalBoxFuture<'static, <C as ShardCall>::Output>>>;

/// The [`Handler`] for each type of call.
#[derive(Default)]
pub(crate) struct Routes(RefCell<BTreeMap<TypeId, Box<dyn Any>>>);

impl Routes {
    /// Makes `service` handle the calls of type `C`. The route does not keep the service alive, because the service
    /// holds the shard's state, which holds the routes.
    ///
    /// # Panics
    /// If the call already has a handler.
    pub(crate) fn add<S, C, F>(&self, service: &Rc<S>, handle: impl Fn(Rc<S>, C, Caller) -> F + 'static)
    where
        S: 'static,
        C: ShardCall,
        F: Future<Output = C::Output> + 'static,
    {
        let service = Rc::downgrade(service);
        let handler: Handler<C> =
            Box::new(move |call, caller| Some(handle(service.upgrade()?, call, caller).boxed_local()));

        let earlier = self.0.borrow_mut().insert(TypeId::of::<C>(), Box::new(handler));
        assert!(earlier.is_none(), "{} has two handlers", type_name::<C>());
    }

    /// Starts the handler of a call. Returns `None` if its service has stopped, or does not run on this node.
    pub(crate) fn start<C: ShardCall>(&self, call: C, caller: Caller) -> Option<LocalBoxFuture<'static, C::Output>> {
        let handlers = self.0.borrow();
        let handler = handlers.get(&TypeId::of::<C>())?.downcast_ref::<Handler<C>>()?;
        handler(call, caller)
    }

    /// Returns the names of the calls between nodes that have no handler.
    pub(crate) fn unhandled(&self) -> Vec<&'static str> {
        (0..=u8::MAX).filter_map(|number| calls::visit(number, NameIfUnhandled(self))?).collect()
    }
}

struct NameIfUnhandled<'a>(&'a Routes);

impl CallVisitor for NameIfUnhandled<'_> {
    type Output = Option<&'static str>;

    fn visit<C: PeerCall>(self) -> Self::Output {
        let is_handled = self.0.0.borrow().contains_key(&TypeId::of::<C>());
        (!is_handled).then(type_name::<C>)
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::NodeId;

    use super::*;
    use crate::peers::call::CallResult;
    use crate::peers::calls::GetUploadBacklog;

    const CALLER: Caller = Caller { node: NodeId(1), is_plain: false };

    async fn add(base: Rc<u64>, _: GetUploadBacklog, caller: Caller) -> CallResult<u64> {
        Ok(*base + u64::from(caller.node.0))
    }

    #[test]
    fn a_call_reaches_its_service_until_the_service_stops() {
        let routes = Routes::default();
        assert!(routes.unhandled().contains(&type_name::<GetUploadBacklog>()));

        let service = Rc::new(7);
        routes.add(&service, add);
        assert!(!routes.unhandled().contains(&type_name::<GetUploadBacklog>()));
        let started = routes.start(GetUploadBacklog {}, CALLER);
        assert_eq!(started.and_then(FutureExt::now_or_never), Some(Ok(8)));

        drop(service);
        assert!(routes.start(GetUploadBacklog {}, CALLER).is_none());
    }

    #[test]
    #[should_panic = "GetUploadBacklog has two handlers"]
    fn a_call_cannot_have_two_handlers() {
        let routes = Routes::default();
        routes.add(&Rc::new(1), add);
        routes.add(&Rc::new(2), add);
    }
}
