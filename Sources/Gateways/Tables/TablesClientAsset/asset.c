// Compiles varve.js into the program.

#include "asset.h"

#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char library[] = {
#embed "varve.js" suffix(, 0)
};

const char *tables_client_library(void) { return (const char *)library; }
