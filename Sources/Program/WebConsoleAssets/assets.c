// Compiles the folder Files into the program. The style sheets are served as one, in this order.

#include "assets.h"

#pragma clang diagnostic ignored "-Wc23-extensions"

static const struct console_asset assets[] = {
  {"console.css", (const unsigned char[]){
#embed "Files/console.css" suffix(, 0)
  }},
  {"monitoring.css", (const unsigned char[]){
#embed "Files/monitoring.css" suffix(, 0)
  }},
  {"cluster.css", (const unsigned char[]){
#embed "Files/cluster.css" suffix(, 0)
  }},
  {"icons.svg", (const unsigned char[]){
#embed "Files/icons.svg" suffix(, 0)
  }},
  {"console.js", (const unsigned char[]){
#embed "Files/console.js" suffix(, 0)
  }},
  {"tables.css", (const unsigned char[]){
#embed "Files/tables.css" suffix(, 0)
  }},
  {"files.css", (const unsigned char[]){
#embed "Files/files.css" suffix(, 0)
  }},
  {"upload.js", (const unsigned char[]){
#embed "Files/upload.js" suffix(, 0)
  }},
  {"dialog.js", (const unsigned char[]){
#embed "Files/dialog.js" suffix(, 0)
  }},
  {"sign-in.js", (const unsigned char[]){
#embed "Files/sign-in.js" suffix(, 0)
  }},
  {"live.js", (const unsigned char[]){
#embed "Files/live.js" suffix(, 0)
  }},
  {"records.css", (const unsigned char[]){
#embed "Files/records.css" suffix(, 0)
  }},
  {"tail.js", (const unsigned char[]){
#embed "Files/tail.js" suffix(, 0)
  }},
  {0, 0},
};

const struct console_asset *console_assets(void) { return assets; }
