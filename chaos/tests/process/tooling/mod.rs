//! Tests of the project's own tools. Only `./just test-long` runs those of the benchmarks, which take long.

mod benchmarks;
mod set_up;
