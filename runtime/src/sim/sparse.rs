//! The bytes of a simulated file, write or read, in pages. Zeros take no memory, and copies share their pages, so that
//! allocating, zero-filling, syncing and crashing move no bytes. Stays on the one thread of a simulated run.

use std::rc::Rc;

const PAGE_BYTES: usize = 4096;
static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// A string of bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct SparseBytes {
    /// A page that is `None` or missing holds zeros. Bytes after `len` are zeros.
    pages: Vec<Option<Rc<[u8]>>>,
    len: usize,
}

impl SparseBytes {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the bytes of each page, and whether the page is a hole.
    pub(super) fn pages(&self) -> impl Iterator<Item = (&[u8], bool)> {
        (0..self.len.div_ceil(PAGE_BYTES)).map(|index| {
            let bytes = PAGE_BYTES.min(self.len - index * PAGE_BYTES);
            self.page(index).map_or((&ZEROS[..bytes], true), |page| (&page[..bytes], false))
        })
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len);
        self.pages().for_each(|(page, _)| bytes.extend_from_slice(page));
        bytes
    }

    /// Returns the bytes at `offset`, fewer than requested only at the end.
    pub(super) fn slice(&self, offset: usize, bytes: usize) -> SparseBytes {
        let mut slice = SparseBytes::default();
        slice.copy(0, self, offset, bytes.min(self.len.saturating_sub(offset)));
        slice
    }

    /// Overwrites the bytes at `offset`, and grows if needed.
    pub(super) fn write(&mut self, offset: usize, bytes: &SparseBytes) {
        self.copy(offset, bytes, 0, bytes.len);
    }

    /// Appends zeros up to a length of `len`.
    pub(super) fn grow(&mut self, len: usize) {
        self.len = self.len.max(len);
    }

    /// Removes the bytes after `len`.
    pub(super) fn truncate(&mut self, len: usize) {
        if len < self.len {
            self.len = len;
            self.pages.truncate(len.div_ceil(PAGE_BYTES));
            if let Some(Some(page)) = self.pages.get_mut(len / PAGE_BYTES) {
                Rc::make_mut(page)[len % PAGE_BYTES..].fill(0);
            }
        }
    }

    pub(super) fn get_mut(&mut self, offset: usize) -> Option<&mut u8> {
        (offset < self.len).then(|| &mut self.page_mut(offset / PAGE_BYTES)[offset % PAGE_BYTES])
    }

    fn copy(&mut self, mut to: usize, source: &SparseBytes, mut from: usize, bytes: usize) {
        let end = to + bytes;
        self.grow(end);
        while to < end {
            let count = (end - to).min(PAGE_BYTES - (to % PAGE_BYTES).max(from % PAGE_BYTES));
            match source.page(from / PAGE_BYTES) {
                None if self.page(to / PAGE_BYTES).is_none() => {}
                page if count == PAGE_BYTES => *self.slot(to / PAGE_BYTES) = page.cloned(),
                page => {
                    let part = &page.map_or(&ZEROS[..], |page| page)[from % PAGE_BYTES..][..count];
                    self.page_mut(to / PAGE_BYTES)[to % PAGE_BYTES..][..count].copy_from_slice(part);
                }
            }
            to += count;
            from += count;
        }
    }

    fn page(&self, index: usize) -> Option<&Rc<[u8]>> {
        self.pages.get(index)?.as_ref()
    }

    fn page_mut(&mut self, index: usize) -> &mut [u8] {
        Rc::make_mut(self.slot(index).get_or_insert_with(|| Rc::from(&ZEROS[..])))
    }

    fn slot(&mut self, index: usize) -> &mut Option<Rc<[u8]>> {
        if self.pages.len() <= index {
            self.pages.resize(index + 1, None);
        }
        &mut self.pages[index]
    }
}

impl From<&[u8]> for SparseBytes {
    fn from(bytes: &[u8]) -> Self {
        let mut sparse = SparseBytes { pages: Vec::new(), len: bytes.len() };
        for (index, page) in bytes.chunks(PAGE_BYTES).enumerate() {
            match page.len() {
                len if page == &ZEROS[..len] => {}
                PAGE_BYTES => *sparse.slot(index) = Some(page.into()),
                len => sparse.page_mut(index)[..len].copy_from_slice(page),
            }
        }
        sparse
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn sparse_bytes_behave_like_a_vector() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut sparse = SparseBytes::default();
        let mut model = Vec::new();
        for _ in 0..3000 {
            let mut draw = || rng.random_range(0..6usize) * [PAGE_BYTES, 512, 1777][rng.random_range(0..3usize)];
            let offset = draw();
            let count = draw();
            let before = (sparse.clone(), model.clone());
            if rng.random_bool(0.2) {
                sparse.truncate(offset);
                model.truncate(offset);
            } else {
                let bytes = vec![rng.random_range(0..3u8); count];
                sparse.write(offset, &bytes[..].into());
                model.resize(model.len().max(offset + count), 0);
                model[offset..offset + count].copy_from_slice(&bytes);
            }
            assert_eq!(sparse.to_vec(), model);
            assert_eq!(before.0.to_vec(), before.1);
            let range = count.min(model.len())..(count + offset).min(model.len());
            assert_eq!(sparse.slice(count, offset).to_vec(), model[range]);
        }
    }
}
