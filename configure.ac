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

dnl The compiler. The caller's CXXFLAGS replace these. -g1 is enough for backtraces and profiles; -g takes a third longer to compile.
: ${CXXFLAGS="-O2 -g1"}
AC_LANG([C++])
AC_PROG_CXX
AC_MSG_CHECKING([for C++20])
saved_CXXFLAGS=$CXXFLAGS
CXXFLAGS="$CXXFLAGS -std=c++20"
AC_COMPILE_IFELSE([AC_LANG_SOURCE([[
    #include <charconv>
    #include <concepts>
    #include <span>
    struct Designated { int one; int two; };
    template <auto Member> constexpr auto get(Designated d) { return d.*Member; }
    static_assert(get<&Designated::two>({.one = 1, .two = 2}) == 2);
  ]])], [AC_MSG_RESULT([yes])], [AC_MSG_RESULT([no])
  AC_MSG_ERROR([$CXX does not compile C++20; g++ 11, clang 14 or newer is needed])])
CXXFLAGS=$saved_CXXFLAGS

AC_PATH_PROG([PKG_CONFIG], [pkg-config])
AS_IF([test -z "$PKG_CONFIG"], [AC_MSG_ERROR([pkg-config is missing: make deps])])

dnl Everything that is missing is named at once, by its Debian package.
missing=
PACKAGE_CPPFLAGS=
PACKAGE_LIBS=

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

dnl NEED_MODULE(VARIABLE, PKG-CONFIG MODULE AND VERSION, DEBIAN PACKAGE)
m4_define([NEED_MODULE], [
  FIND_MODULE([$1], [$2], [
    PACKAGE_CPPFLAGS="$PACKAGE_CPPFLAGS $$1_CFLAGS"
    PACKAGE_LIBS="$PACKAGE_LIBS $$1_LIBS"], [missing="$missing $3"])])

NEED_MODULE([LIBEVENT], [libevent_extra >= 2.1], [libevent-dev])
NEED_MODULE([LIBEVENT_OPENSSL], [libevent_openssl >= 2.1], [libevent-dev])
NEED_MODULE([LIBEVENT_CORE], [libevent_core >= 2.1], [libevent-dev])
NEED_MODULE([OPENSSL], [openssl >= 3.0], [libssl-dev])
NEED_MODULE([LIBPQ], [libpq >= 13], [libpq-dev])
NEED_MODULE([FMT], [fmt >= 8], [libfmt-dev])
NEED_MODULE([LIBYAML], [yaml-0.1], [libyaml-dev])
NEED_MODULE([JANSSON], [jansson >= 2.13], [libjansson-dev])
NEED_MODULE([LIBCURL], [libcurl >= 7.68], [libcurl4-openssl-dev])
NEED_MODULE([LIBIDN], [libidn], [libidn-dev])
dnl Its compiler flags are -pthread, which means nothing to a C library that has threads built in.
FIND_MODULE([RE2], [re2], [PACKAGE_LIBS="$PACKAGE_LIBS $RE2_LIBS"], [missing="$missing libre2-dev"])
NEED_MODULE([LIBMNL], [libmnl], [libmnl-dev])
NEED_MODULE([LIBURING], [liburing], [liburing-dev])
NEED_MODULE([LIBCAP_NG], [libcap-ng], [libcap-ng-dev])

dnl libpg_query comes without a pkg-config file; its protobuf header wants the one of protobuf-c.
AC_CHECK_HEADER([boost/interprocess/anonymous_shared_memory.hpp], [], [missing="$missing libboost-dev"])
AC_CHECK_HEADER([protobuf-c/protobuf-c.h], [], [missing="$missing libprotobuf-c-dev"])
AC_CHECK_HEADER([pg_query.h], [
  AC_CHECK_LIB([pg_query], [pg_query_parse_protobuf], [PACKAGE_LIBS="-lpg_query $PACKAGE_LIBS"],
    [missing="$missing libpg-query-dev"])], [missing="$missing libpg-query-dev"])

dnl Neither has a pkg-config file in every release.
AC_CHECK_HEADER([ldap.h], [
  AC_CHECK_LIB([ldap], [ldap_initialize], [PACKAGE_LIBS="-lldap -llber $PACKAGE_LIBS"],
    [missing="$missing libldap-dev"])], [missing="$missing libldap-dev"])

AC_CHECK_HEADER([security/pam_appl.h], [
  AC_CHECK_LIB([pam], [pam_start], [PACKAGE_LIBS="-lpam $PACKAGE_LIBS"],
    [missing="$missing libpam0g-dev"])], [missing="$missing libpam0g-dev"])

AC_ARG_WITH([systemd], [AS_HELP_STRING([--without-systemd], [do not notify systemd])], [], [with_systemd=check])
SERVICE_TYPE=exec
AS_IF([test "$with_systemd" != no], [
  FIND_MODULE([LIBSYSTEMD], [libsystemd], [
    PACKAGE_CPPFLAGS="$PACKAGE_CPPFLAGS $LIBSYSTEMD_CFLAGS"
    PACKAGE_LIBS="$PACKAGE_LIBS $LIBSYSTEMD_LIBS"
    SERVICE_TYPE=notify
    AC_DEFINE([HAVE_LIBSYSTEMD], [1])], [
    AS_IF([test "$with_systemd" = yes], [missing="$missing libsystemd-dev"])])])

dnl Releases of C-Raft before 0.22.1 lose writes that they have acknowledged.
AC_ARG_WITH([watchdog], [AS_HELP_STRING([--without-watchdog], [no cluster of several pgbalancers (use_watchdog)])
AS_HELP_STRING([--with-watchdog=static], [C-Raft becomes part of the program, for machines that do not have it])], [], [with_watchdog=check])
WATCHDOG=
AS_IF([test "$with_watchdog" != no], [
  FIND_MODULE([WATCHDOG], [raft >= 0.22.1 libuv], [
    AS_IF([test "$with_watchdog" = static], [WATCHDOG_LIBS=`echo "$WATCHDOG_LIBS" | sed 's/-lraft/-l:libraft.a -llz4/'`])
    PACKAGE_CPPFLAGS="$PACKAGE_CPPFLAGS $WATCHDOG_CFLAGS"
    PACKAGE_LIBS="$PACKAGE_LIBS $WATCHDOG_LIBS"
    WATCHDOG=1], [
    AS_IF([test "$with_watchdog" != check], [missing="$missing libraft-dev (0.22.1 or newer) libuv1-dev"],
      [AC_MSG_WARN([no libraft-dev 0.22.1 or newer: use_watchdog will not be available])])])])
AC_DEFINE_UNQUOTED([PGBALANCER_HAS_WATCHDOG], [${WATCHDOG:-0}])

AS_IF([test -n "$missing"], [AC_MSG_ERROR([missing:$missing
    `make deps' installs them on Debian and Ubuntu; elsewhere install what these packages hold])])

dnl What only tests need may be missing; the targets that need it say so.
FIND_MODULE([CMOCKA], [cmocka])
AC_CHECK_PROGS([CLANGXX], [clang++-14 clang++])
AC_CHECK_PROGS([CLANG_TIDY], [clang-tidy-14 clang-tidy])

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
AC_SUBST([OPTIMIZATIONS])
AC_SUBST([SERVICE_TYPE])
AC_SUBST([WATCHDOG])
AC_SUBST([PACKAGE_CPPFLAGS])
AC_SUBST([PACKAGE_LIBS])
AC_SUBST([CMOCKA_CFLAGS])
AC_SUBST([CMOCKA_LIBS])
AC_OUTPUT
