/* The program that the tests start as the fork server, which creates worker processes. */
#include "job/fork_server.h"

int main(void)
{
    return fork_server_main();
}
