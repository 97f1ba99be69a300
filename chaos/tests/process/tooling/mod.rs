//! Tests of the project's own tools. They test no product, so `./just test-long` runs them and `./just test` does not.

mod benchmarks;
mod set_up;
