//! The use, the limit, the holders and the refusals of the bounded tables.

use std::sync::Arc;

use ouzel_broker::admin::{ShardSnapshot, View};
use ouzel_broker_core::tables::TableUsage;

use super::table;
use super::text::Text;

pub(super) fn write(text: &mut Text, shards: &[Arc<ShardSnapshot>], view: Option<&View>) {
    let mut tables = TableUsage::of_node(shards.iter().flat_map(|shard| &shard.tables).cloned());
    tables.extend(view.into_iter().flat_map(|view| TableUsage::of_metadata(&view.image)));

    let mut used = text.family(&table::TABLE_USED);
    tables.iter().for_each(|usage| used.sample(&[usage.table.name()], usage.used));
    let mut limits = text.family(&table::TABLE_LIMIT);
    tables.iter().for_each(|usage| limits.sample(&[usage.table.name()], usage.limit));
    let mut held = text.family(&table::TABLE_HELD);
    for usage in &tables {
        usage.holders.iter().for_each(|(holder, part)| held.sample(&[usage.table.name(), &holder.to_string()], *part));
    }
    let mut refusals = text.family(&table::TABLE_REFUSALS);
    for usage in &tables {
        if let Some(count) = usage.refusals {
            refusals.sample(&[usage.table.name()], count);
        }
    }
}
