//! Values in JSON, through serde.

use serde::{Deserialize, Serialize};

use crate::consumed::ConsumedRecord;
use crate::error::{Cause, ClientError};
use crate::record::Record;

impl<'a> Record<'a> {
    /// Sets the value to the JSON of `value`. Needs the feature `json`.
    ///
    /// # Errors
    /// Fails if JSON cannot express the value, such as a map whose keys are not text.
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Result<Record<'a>, ClientError> {
        match serde_json::to_vec(value) {
            Ok(json) => Ok(self.value(json)),
            Err(error) => {
                Err(ClientError::Serialize { topic: self.topic.into(), format: "JSON", source: Cause::new(error) })
            }
        }
    }
}

impl ConsumedRecord {
    /// Reads the value as JSON. `T` may borrow from the record. Needs the feature `json`.
    ///
    /// # Errors
    /// Fails if the record is a tombstone, or its value is not the JSON of a `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ClientError> {
        serde_json::from_slice(self.value_for::<T>()?).map_err(|error| self.unreadable::<T>(error))
    }
}
