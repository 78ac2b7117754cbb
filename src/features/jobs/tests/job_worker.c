/* The program that the tests start as the fork server, which creates worker processes. */
#include "worker/fork_server.h"

int main(void)
{
    return fork_server_main();
}
