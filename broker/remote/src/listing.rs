//! Walks the objects of a folder, with one page in memory.

use ouzel_protocol::ClusterId;

use crate::bucket::{Bucket, ListedObject};
use crate::bucket_error::{BucketError, BucketFault, BucketRequest};
use crate::name::{Folder, ObjectKind};

/// A position in a folder. Objects may be deleted during the walk.
pub struct Listing<'a> {
    bucket: &'a dyn Bucket,
    folder: Folder,
    page: std::vec::IntoIter<ListedObject>,
    after: Option<String>,
    has_more_pages: bool,
}

impl<'a> Listing<'a> {
    /// Begins before the first object of a folder.
    pub fn new(bucket: &'a dyn Bucket, folder: Folder) -> Self {
        Self { bucket, folder, page: Vec::new().into_iter(), after: None, has_more_pages: true }
    }

    /// Begins after a key instead.
    pub(crate) fn after(self, key: impl std::fmt::Display) -> Self {
        Self { after: Some(key.to_string()), ..self }
    }

    /// Returns the next object in the order of the keys. After an error, the next call tries again.
    pub async fn next(&mut self) -> Result<Option<ListedObject>, BucketError> {
        while self.page.len() == 0 && self.has_more_pages {
            let page = self.bucket.list(self.folder, self.after.clone()).await?;
            let keys = page.objects.iter().map(|object| object.name.to_string());
            let is_ordered = self.after.iter().cloned().chain(keys).is_sorted_by(|one, next| one < next);
            if !is_ordered || (page.next.is_some() && page.next <= self.after) {
                let error = BucketError::new(BucketRequest::List, self.folder, BucketFault::Unavailable);
                return Err(error.because("the store does not list its keys in order"));
            }

            self.has_more_pages = page.next.is_some();
            self.after = page.next;
            self.page = page.objects.into_iter();
        }
        Ok(self.page.next())
    }
}

/// Returns the clusters that have objects in a bucket, with about one request for each.
pub async fn clusters(bucket: &dyn Bucket) -> Result<Vec<ClusterId>, BucketError> {
    let mut clusters = Vec::new();
    let mut listing = Listing::new(bucket, Folder::Root);
    while let Some(ListedObject { name, .. }) = listing.next().await? {
        if !matches!(name.kind, ObjectKind::Probe { .. }) {
            clusters.push(name.cluster);
        }
        // The tilde is above every letter of a name.
        listing = Listing::new(bucket, Folder::Root).after(format!("{}~", Folder::Cluster(name.cluster)));
    }
    Ok(clusters)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;

    use super::*;
    use crate::bucket::PAGE_OBJECT_COUNT_MAX;
    use crate::memory_bucket::MemoryBucket;
    use crate::name::ObjectName;

    #[test]
    fn a_listing_has_each_object_of_its_folder_once() {
        for count in [0, 1, PAGE_OBJECT_COUNT_MAX, 2 * PAGE_OBJECT_COUNT_MAX + 1] {
            let bucket = MemoryBucket::default();
            let packs: Vec<_> = (0..count).map(|id| ObjectName::pack(ClusterId(1), id as u128)).collect();
            let others = [ObjectName::probe(0), ObjectName::owner(ClusterId(1)), ObjectName::pack(ClusterId(2), 0)];
            packs.iter().chain(&others).for_each(|name| bucket.insert(*name, Bytes::new()));

            let mut listing = Listing::new(&bucket, Folder::Packs(ClusterId(1)));
            let listed = std::iter::from_fn(|| listing.next().now_or_never().expect("ready").expect("a page"));
            assert_eq!(listed.map(|object| object.name).collect::<Vec<_>>(), packs);
            assert_eq!(clusters(&bucket).now_or_never(), Some(Ok(vec![ClusterId(1), ClusterId(2)])));
        }
    }
}
