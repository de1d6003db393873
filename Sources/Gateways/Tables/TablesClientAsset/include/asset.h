#pragma once

// The text of varve.js.
const char *_Nonnull tables_client_library(void);
