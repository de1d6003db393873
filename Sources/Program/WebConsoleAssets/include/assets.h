#pragma once

struct console_asset {
  const char *_Nullable name;
  const unsigned char *_Nullable text;
};

/// The files of the console, followed by an entry without a name.
const struct console_asset *_Nonnull console_assets(void);
