/* The program that the tests start as a nursery of workers. */
#include "job/fork_server.h"

int main(void)
{
    return fork_server_main();
}
