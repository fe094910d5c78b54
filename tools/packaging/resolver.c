// Restricts the static binary to the two sources of host names that are built into glibc. For any other source in
// /etc/nsswitch.conf, glibc would load a library of the host, which can crash a program with another version of glibc.
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static binary needs glibc 2.34 or newer to find hosts by name"
#endif

__attribute__((constructor)) static void use_built_in_sources(void) { __nss_configure_lookup("hosts", "files dns"); }
