//! The walk over the chunks of a tier, for lookups, retention and deletion. It makes no request: it names the footers
//! that it needs.

use ouzel_broker_core::ChunkEntry;
use ouzel_protocol::Offset;

use super::error::{ChunkFault, ensure};
use super::manifest::{Manifest, Span};

/// The level of the page that stands for a whole tier. Only its last chunk is known.
const ROOT_LEVEL: u8 = u8::MAX;

/// A position among the chunks of a tier.
#[derive(Clone, Debug)]
pub struct ManifestWalk {
    from: Offset,
    /// The remaining spans, the next one last.
    coming: Vec<Span>,
}

/// The result of [`ManifestWalk::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WalkStep {
    /// The next wanted chunk.
    Chunk(ChunkEntry),
    /// A page that the caller must [open](ManifestWalk::open), or else the walk leaves it out.
    Page(Span),
}

impl ManifestWalk {
    /// Begins a walk over the chunks that end after `from`, the oldest first.
    pub fn new(newest: ChunkEntry, from: Offset) -> Self {
        let root = Span { level: if from < newest.base { ROOT_LEVEL } else { 0 }, ..Span::of(newest) };
        Self { from, coming: if from < newest.end { vec![root] } else { Vec::new() } }
    }

    /// Skips the spans that are not wanted. A page that begins before the walk is always wanted.
    pub(super) fn step(&mut self, mut is_wanted: impl FnMut(&Span) -> bool) -> Option<WalkStep> {
        loop {
            let span = self.coming.pop()?;
            let must_open = span.level == ROOT_LEVEL || (span.is_page() && span.base < self.from);
            if must_open || is_wanted(&span) {
                return Some(if span.is_page() { WalkStep::Page(span) } else { WalkStep::Chunk(span.last) });
            }
        }
    }

    /// Continues with the parts of a page. `manifest` is that of the page's last chunk.
    ///
    /// # Errors
    /// The manifest does not list the parts.
    pub(super) fn open(&mut self, page: &Span, manifest: &Manifest) -> Result<(), ChunkFault> {
        let is_root = page.level == ROOT_LEVEL;
        let parts = manifest.spans.iter().filter(|span| is_root || span.end() > page.base);
        let is_whole = is_root || parts.clone().next().is_some_and(|first| first.base == page.base);
        ensure(is_whole && parts.clone().all(|span| span.level < page.level), "its footer does not list its page")?;

        self.coming.extend(parts.rev().filter(|span| span.end() > self.from));
        Ok(())
    }
}
