// Ends the program with a message if the processor lacks instructions that .cargo/config.toml and scripts/setup/rocksdb.sh
// compile in.
// RocksDB uses them before `main`, so this is an earlier constructor, and compiled without them.

#include <stdio.h>
#include <unistd.h>

#define IF_MISSING(feature, name) (__builtin_cpu_supports(feature) ? "" : " " name)

__attribute__((constructor(101))) static void check_processor(void) {
    __builtin_cpu_init();
    const char *missing[] = {IF_MISSING("sse4.2", "SSE4.2"), IF_MISSING("popcnt", "POPCNT"), IF_MISSING("pclmul", "PCLMULQDQ")};
    if (*missing[0] || *missing[1] || *missing[2]) {
        fprintf(stderr, "holdfast: this processor lacks%s%s%s. Give a virtual machine the processor type `host`, or Westmere or later\n",
                missing[0], missing[1], missing[2]);
        _exit(2);
    }
}
