/* bench_etcd: the load generator of `synod bench` for etcd servers. bench/peers uses it for its
 * comparison. It is not installed. */
#include "cli/options.h"
#include "etcd_wire.h"

static const char usage[] = "usage: bench_etcd [options]\n\n"
                            "Generates the load of `synod bench` on etcd servers. A write is a "
                            "Put, a read is a Range, and a\n"
                            "transfer is a Txn with two puts. --wait has no effect.\n";

int main(int argc, char **argv)
{
    int status = bench_main(argc, argv, &bench_etcd, usage);
    return status == OPTIONS_HELP_SHOWN ? EXIT_DONE : status;
}
