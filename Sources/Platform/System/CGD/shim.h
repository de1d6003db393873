// libgd: decodes and encodes images. It is opened at run time instead of being linked, because it needs some fifty other libraries,
// and loading them would nearly double the time of every short command.
#pragma once
#include <dlfcn.h>
#include <gd.h>
#include <gd_errors.h>
#include <stdarg.h>

#define CGD_FUNCTIONS(F) \
  F(gdFree) F(gdImageAlphaBlending) F(gdImageCopy) F(gdImageCreateFromGifPtr) F(gdImageCreateFromJpegPtr) \
  F(gdImageCreateFromPngPtr) F(gdImageCreateFromWebpPtr) F(gdImageCreateTrueColor) F(gdImageDestroy) \
  F(gdImageGetTrueColorPixel) F(gdImageGifPtr) F(gdImageJpegPtr) F(gdImagePaletteToTrueColor) F(gdImagePngPtr) \
  F(gdImageSaveAlpha) F(gdImageScale) F(gdImageSetInterpolationMethod) F(gdImageWebpPtrEx) F(gdSetErrorMethod)

typedef struct {
#define CGD_FIELD(name) __typeof__(name) *name;
  CGD_FUNCTIONS(CGD_FIELD)
} cgd_functions;

static inline void cgd_ignore(int priority, const char *format, va_list arguments) {
  (void)priority;
  (void)format;
  (void)arguments;
}

// Opens the library and stops it from printing errors to standard error. Returns NULL, or the cause of a failure.
static inline const char *cgd_load(cgd_functions *functions) {
  void *library = dlopen("libgd.so.3", RTLD_LAZY);
  if (!library) return dlerror();
#define CGD_FIND(name) if (!(functions->name = (__typeof__(name) *)dlsym(library, #name))) return dlerror();
  CGD_FUNCTIONS(CGD_FIND)
  functions->gdSetErrorMethod(cgd_ignore);
  return NULL;
}
