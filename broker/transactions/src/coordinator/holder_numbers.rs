//! Small numbers for the holders of packed ids, which have no room for a name.

use std::collections::BTreeMap;

use ouzel_protocol::holders::Holder;

#[derive(Clone, Debug, Default)]
pub(super) struct HolderNumbers {
    numbers: BTreeMap<Holder, usize>,
    holders: Vec<Holder>,
    free: Vec<usize>,
}

impl HolderNumbers {
    pub(super) fn holder(&self, number: usize) -> &Holder {
        &self.holders[number]
    }

    /// Returns the number of a holder. A new holder gets a free one.
    pub(super) fn number(&mut self, holder: &Holder) -> usize {
        *self.numbers.entry(holder.clone()).or_insert_with(|| {
            let number = self.free.pop().unwrap_or_else(|| {
                self.holders.push(Holder::UNKNOWN);
                self.holders.len() - 1
            });
            self.holders[number] = holder.clone();
            number
        })
    }

    /// Frees the number of a holder that has no id any more.
    pub(super) fn remove(&mut self, holder: &Holder) {
        self.free.extend(self.numbers.remove(holder));
    }
}
