@setlocal & set "PATH=%PATH%;%~dp0..\target\release" & ensemble up overlay --host 1 %*
