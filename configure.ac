dnl configure.ac: finds the compiler and the libraries; writes config.mk and config.h.
dnl Run by the Makefile, inside build/, so that nothing generated lies in the source tree:
dnl     make CONFIGURE_ARGS="--prefix=/usr --without-systemd"
AC_PREREQ([2.69])
AC_INIT([pgbalancer], [5.1.0])
AC_CONFIG_SRCDIR([src/include/config/config.h])
AS_IF([test "$srcdir" = .], [AC_MSG_ERROR([run make: it calls configure in build/. Options: make CONFIGURE_ARGS="..."])])

AC_CONFIG_HEADERS([config.h:build-aux/config.h.in])
AC_CONFIG_FILES([config.mk])
AC_DEFINE_UNQUOTED([PGBALANCER_VERSION], ["$PACKAGE_VERSION"])

dnl For the program; make expands ${prefix} by itself.
configuration_directory=`
  test "$prefix" != NONE || prefix=$ac_default_prefix
  eval "directory=\"$sysconfdir\""
  eval "echo \"$directory\""`/pgbalancer
AC_DEFINE_UNQUOTED([PGBALANCER_CONFIGURATION_DIRECTORY], ["$configuration_directory"])

dnl The compiler. The caller's CXXFLAGS replace these. -g1 is enough for backtraces and profiles; -g takes much longer to compile.
: ${CXXFLAGS="-O2 -g1"}
AC_LANG([C++])
: ${CXX=`"$srcdir/scripts/find-compiler"`}
AC_PROG_CXX
CXX=${CXX%% -std=gnu++*} # autoconf 2.71 may have added an older standard
AC_MSG_CHECKING([for C++23 with the library of GCC 16])
saved_CXXFLAGS=$CXXFLAGS
CXXFLAGS="$CXXFLAGS -std=c++23"
AC_COMPILE_IFELSE([AC_LANG_SOURCE([[
    #include <version>
    static_assert(_GLIBCXX_RELEASE >= 16);
  ]])], [AC_MSG_RESULT([yes])], [AC_MSG_RESULT([no])
  AC_MSG_ERROR([$CXX is too old: g++ 16 or newer is needed, or clang 22 with its library; `make deps' gets it on Debian 12 and 13])])
CXXFLAGS=$saved_CXXFLAGS
GCC_DIRECTORY=`$CXX -print-libgcc-file-name | sed 's,/[[^/]]*$,,'`

AC_PATH_PROG([PKG_CONFIG], [pkg-config])
AS_IF([test -z "$PKG_CONFIG"], [AC_MSG_ERROR([pkg-config is missing: make deps])])

dnl Everything that is missing or too old is named at once, by its Debian package.
dnl A comment beside a version names what src needs from that version.
problems=
PACKAGE_CPPFLAGS=
PACKAGE_LIBS=

dnl add_problem TEXT: adds a line to $problems, unless it is there already.
add_problem() {
  AS_CASE([$problems], [*"$[1]"*], [], [problems="$problems
    $[1]"])
}

dnl FIND_MODULE(VARIABLE, PKG-CONFIG MODULE AND VERSION, [IF FOUND], [IF NOT FOUND])
m4_define([FIND_MODULE], [
  AC_MSG_CHECKING([for $2])
  AS_IF([$PKG_CONFIG --exists "$2"], [
    AC_MSG_RESULT([yes])
    $1_CFLAGS=`$PKG_CONFIG --cflags "$2"`
    $1_LIBS=`$PKG_CONFIG --libs "$2"`
    $3], [
    AC_MSG_RESULT([no])
    $4])])

dnl EXPLAIN_MODULE(PKG-CONFIG MODULE, DEBIAN PACKAGE, [LOWEST VERSION]): adds the module's problem, if it has one.
m4_define([EXPLAIN_MODULE], [
  AS_IF([! $PKG_CONFIG --exists $1], [add_problem "missing: $2"],
    [! $PKG_CONFIG --exists "$1[]m4_ifval([$3], [ >= $3])"],
    [add_problem "too old: $2 is `$PKG_CONFIG --modversion $1`, but $3 or newer is needed"])])

dnl NEED_MODULE(VARIABLE, PKG-CONFIG MODULE, DEBIAN PACKAGE, [LOWEST VERSION])
m4_define([NEED_MODULE], [
  FIND_MODULE([$1], [$2]m4_ifval([$4], [[ >= $4]]), [
    PACKAGE_CPPFLAGS="$PACKAGE_CPPFLAGS $$1_CFLAGS"
    PACKAGE_LIBS="$PACKAGE_LIBS $$1_LIBS"], [EXPLAIN_MODULE([$2], [$3], [$4])])])

dnl NEED_HEADER_VERSION(HEADER, DEBIAN PACKAGE, LOWEST VERSION, CONDITION FOR THE PREPROCESSOR)
m4_define([NEED_HEADER_VERSION], [
  AC_MSG_CHECKING([for $2 >= $3])
  AC_PREPROC_IFELSE([AC_LANG_SOURCE([[
    #include <$1>
    #if !($4)
    #error too old
    #endif
  ]])], [AC_MSG_RESULT([yes])], [AC_MSG_RESULT([no])
    add_problem "too old: $2; $3 or newer is needed"])])

NEED_MODULE([LIBEVENT], [libevent_extra], [libevent-dev], [2.1])
NEED_MODULE([LIBEVENT_OPENSSL], [libevent_openssl], [libevent-dev], [2.1])
NEED_MODULE([LIBEVENT_CORE], [libevent_core], [libevent-dev], [2.1])
NEED_MODULE([OPENSSL], [openssl], [libssl-dev], [3.0])
NEED_MODULE([LIBPQ], [libpq], [libpq-dev], [13])
NEED_MODULE([FMT], [fmt], [libfmt-dev], [8]) # fmt::format_string
NEED_MODULE([LIBYAML], [yaml-0.1], [libyaml-dev])
NEED_MODULE([JANSSON], [jansson], [libjansson-dev], [2.13])
NEED_MODULE([LIBCURL], [libcurl], [libcurl4-openssl-dev], [7.68])
NEED_MODULE([LIBIDN], [libidn], [libidn-dev])
dnl Its compiler flags are -pthread, which means nothing to a C library that has threads built in. Its version may be 0.0.0.
FIND_MODULE([RE2], [re2], [PACKAGE_LIBS="$PACKAGE_LIBS $RE2_LIBS"], [add_problem "missing: libre2-dev"])
NEED_MODULE([LIBMNL], [libmnl], [libmnl-dev], [1.0.4]) # mnl_socket_open2
NEED_MODULE([LIBURING], [liburing], [liburing-dev], [2.2]) # io_uring_register_ring_fd
NEED_MODULE([LIBCAP_NG], [libcap-ng], [libcap-ng-dev], [0.8]) # CAPNG_AMBIENT

AC_CHECK_HEADER([boost/interprocess/anonymous_shared_memory.hpp], [
  NEED_HEADER_VERSION([boost/version.hpp], [libboost-dev], [1.36], [BOOST_VERSION >= 103600]) # anonymous_shared_memory
  ], [add_problem "missing: libboost-dev"])

dnl libpg_query comes without a pkg-config file; its protobuf header wants the one of protobuf-c, from 1.3 on.
AC_CHECK_HEADER([protobuf-c/protobuf-c.h], [
  NEED_HEADER_VERSION([protobuf-c/protobuf-c.h], [libprotobuf-c-dev], [1.3], [PROTOBUF_C_VERSION_NUMBER >= 1003000])
  ], [add_problem "missing: libprotobuf-c-dev"])
AC_CHECK_HEADER([pg_query.h], [
  NEED_HEADER_VERSION([pg_query.h], [libpg-query-dev], [15-4.0.0], [PG_VERSION_NUM >= 150000]) # MERGE
  AC_CHECK_LIB([pg_query], [pg_query_parse], [PACKAGE_LIBS="-lpg_query $PACKAGE_LIBS"],
    [add_problem "missing: libpg-query-dev"])], [add_problem "missing: libpg-query-dev"])

dnl Neither has a pkg-config file in every release. Of PAM, src uses only the standard calls.
AC_CHECK_HEADER([ldap.h], [
  NEED_HEADER_VERSION([ldap.h], [libldap-dev], [2.4.12], [defined LDAP_OPT_CONNECT_CB])
  AC_CHECK_LIB([ldap], [ldap_initialize], [PACKAGE_LIBS="-lldap -llber $PACKAGE_LIBS"],
    [add_problem "missing: libldap-dev"])], [add_problem "missing: libldap-dev"])

AC_CHECK_HEADER([security/pam_appl.h], [
  AC_CHECK_LIB([pam], [pam_start], [PACKAGE_LIBS="-lpam $PACKAGE_LIBS"],
    [add_problem "missing: libpam0g-dev"])], [add_problem "missing: libpam0g-dev"])

AC_ARG_WITH([systemd], [AS_HELP_STRING([--without-systemd], [do not notify systemd])], [], [with_systemd=check])
SERVICE_TYPE=exec
AS_IF([test "$with_systemd" != no], [
  FIND_MODULE([LIBSYSTEMD], [libsystemd], [
    PACKAGE_CPPFLAGS="$PACKAGE_CPPFLAGS $LIBSYSTEMD_CFLAGS"
    PACKAGE_LIBS="$PACKAGE_LIBS $LIBSYSTEMD_LIBS"
    SERVICE_TYPE=notify
    AC_DEFINE([HAVE_LIBSYSTEMD], [1])], [
    AS_IF([test "$with_systemd" = yes], [add_problem "missing: libsystemd-dev"])])])

dnl Releases of C-Raft before 0.22.1 lose writes that they have acknowledged. libuv 1.7 brings uv_tcp_init_ex.
AC_ARG_WITH([watchdog], [AS_HELP_STRING([--without-watchdog], [no cluster of several pgbalancers (use_watchdog)])
AS_HELP_STRING([--with-watchdog=static], [C-Raft becomes part of the program, for machines that do not have it])], [], [with_watchdog=check])
WATCHDOG=
AS_IF([test "$with_watchdog" != no], [
  FIND_MODULE([WATCHDOG], [raft >= 0.22.1 libuv >= 1.7], [
    AS_IF([test "$with_watchdog" = static], [WATCHDOG_LIBS=`echo "$WATCHDOG_LIBS" | sed 's/-lraft/-l:libraft.a -llz4/'`])
    PACKAGE_CPPFLAGS="$PACKAGE_CPPFLAGS $WATCHDOG_CFLAGS"
    PACKAGE_LIBS="$PACKAGE_LIBS $WATCHDOG_LIBS"
    WATCHDOG=1], [
    AS_IF([test "$with_watchdog" != check], [
      EXPLAIN_MODULE([raft], [libraft-dev], [0.22.1])
      EXPLAIN_MODULE([libuv], [libuv1-dev], [1.7])],
      [AC_MSG_WARN([no libraft-dev 0.22.1 or newer with libuv1-dev 1.7 or newer: use_watchdog will not be available])])])])
AC_DEFINE_UNQUOTED([PGBALANCER_HAS_WATCHDOG], [${WATCHDOG:-0}])

AS_IF([test -n "$problems"], [AC_MSG_ERROR([libraries are needed:$problems
    `make deps' installs them on Debian 12 and 13; elsewhere install what these packages hold])])

dnl What only tests need may be missing; the targets that need it say so.
FIND_MODULE([CMOCKA], [cmocka])
AC_CHECK_PROGS([CLANGXX], [clang++-22])
AC_CHECK_PROGS([CLANG_TIDY], [clang-tidy-22 clang-tidy])

AC_ARG_WITH([systemdsystemunitdir],
  [AS_HELP_STRING([--with-systemdsystemunitdir=DIR], [where units go (PREFIX/lib/systemd/system)])],
  [systemdsystemunitdir=$withval], [systemdsystemunitdir='${prefix}/lib/systemd/system'])

dnl It is g++'s way of doing it. See build-aux/build.mk.
AC_ARG_ENABLE([optimizations],
  [AS_HELP_STRING([--enable-optimizations], [compile the workers' code twice, which saves up to a tenth of their processor time])])
OPTIMIZATIONS=
AS_IF([test "$enable_optimizations" = yes], [
  AS_IF([$CXX -dM -E -x c++ /dev/null | grep -q __clang__], [AC_MSG_ERROR([--enable-optimizations needs g++])])
  OPTIMIZATIONS=1])

AC_SUBST([systemdsystemunitdir])
AC_SUBST([GCC_DIRECTORY])
AC_SUBST([OPTIMIZATIONS])
AC_SUBST([SERVICE_TYPE])
AC_SUBST([WATCHDOG])
AC_SUBST([PACKAGE_CPPFLAGS])
AC_SUBST([PACKAGE_LIBS])
AC_SUBST([CMOCKA_CFLAGS])
AC_SUBST([CMOCKA_LIBS])
AC_OUTPUT
