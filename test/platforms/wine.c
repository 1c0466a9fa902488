// The library bcryptprimitives.dll, which lets an unchanged Go program run under Wine 8. The Go
// runtime loads it at its start, and finds most other functions later with GetProcAddress. The
// library replaces three of them.
//
// It must only close gaps of Wine. If it lifted a restriction of Windows, it would hide faults of
// the program.
#include <winsock2.h>
#include <windows.h>
#include <ntsecapi.h>
#include <string.h>

#define UDP_CONNRESET 0x9800000C
#define UDP_NETRESET 0x9800000F
#define NT_UNKNOWN_FUNCTION 0xC0000002
#define NT_INVALID_INFO_CLASS 0xC0000003

static int (WINAPI *wine_ioctl)(SOCKET, DWORD, void *, DWORD, void *, DWORD, DWORD *, void *, void *);
static ULONG (WINAPI *wine_set_information)(HANDLE, void *, void *, ULONG, int);

__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *data, SIZE_T size) { return RtlGenRandom(data, size); }

// Wine rejects two options that Go sets on each UDP socket.
static int WINAPI socket_ioctl(SOCKET s, DWORD code, void *in, DWORD in_size, void *out, DWORD out_size, DWORD *returned,
	void *overlapped, void *completion) {
	if (code == UDP_CONNRESET || code == UDP_NETRESET) return 0;
	return wine_ioctl(s, code, in, in_size, out, out_size, returned, overlapped, completion);
}

// Wine lacks deletion with POSIX semantics. Go uses its fallback only after the status that older
// versions of Windows return.
static ULONG WINAPI set_information(HANDLE file, void *io, void *information, ULONG size, int class) {
	ULONG status = wine_set_information(file, io, information, size, class);
	return status == NT_UNKNOWN_FUNCTION ? NT_INVALID_INFO_CLASS : status;
}

// Wine reports another volume for an open file after its rename, so that it would look like a
// different file.
static BOOL WINAPI get_information(HANDLE file, BY_HANDLE_FILE_INFORMATION *information) {
	BOOL ok = GetFileInformationByHandle(file, information);
	information->dwVolumeSerialNumber = 1;
	return ok;
}

static void *WINAPI find_function(HMODULE module, const char *name) {
	void *function = GetProcAddress(module, name);
	if (IS_INTRESOURCE(name)) return function;
	if (strcmp(name, "WSAIoctl") == 0) {
		wine_ioctl = function;
		return socket_ioctl;
	}
	if (strcmp(name, "NtSetInformationFile") == 0) {
		wine_set_information = function;
		return set_information;
	}
	if (strcmp(name, "GetFileInformationByHandle") == 0) return get_information;
	return function;
}

// DllMain replaces GetProcAddress by find_function in the import table of the program.
BOOL WINAPI DllMain(HINSTANCE self, DWORD reason, void *reserved) {
	if (reason != DLL_PROCESS_ATTACH) return TRUE;
	void *original = GetProcAddress(GetModuleHandleA("kernel32.dll"), "GetProcAddress");
	BYTE *base = (BYTE *)GetModuleHandleA(NULL);
	IMAGE_NT_HEADERS *headers = (void *)(base + ((IMAGE_DOS_HEADER *)base)->e_lfanew);
	IMAGE_IMPORT_DESCRIPTOR *library = (void *)(base + headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_IMPORT].VirtualAddress);
	for (; library->Name; library++) {
		for (void **entry = (void *)(base + library->FirstThunk); *entry; entry++) {
			if (*entry != original) continue;
			DWORD protection;
			if (!VirtualProtect(entry, sizeof *entry, PAGE_READWRITE, &protection)) return FALSE;
			*entry = find_function;
			VirtualProtect(entry, sizeof *entry, protection, &protection);
		}
	}
	return TRUE;
}
