//! Tests of record batches. They are modules of one program, because each program takes seconds to build.

mod support;

mod codecs;
mod damage;
mod golden;
mod inspected;
mod native;
mod round_trip;
